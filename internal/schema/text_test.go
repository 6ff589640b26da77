package schema_test

import (
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/testenv"
)

func TestCleanTextKeepsNames(t *testing.T) {
	for _, name := range append(testenv.Names, "") {
		require.Equal(t, name, schema.CleanText(name))
		require.NoError(t, schema.CheckText(name), "%+q", name)
	}
}

func TestCleanTextReplacesAndCuts(t *testing.T) {
	a := func(n int) string { return strings.Repeat("a", n) }
	for text, want := range map[string]string{
		"two\r\nlines":       "two\ufffd\ufffdlines",
		"\x1b[2J\u009b2J":    "\ufffd[2J\ufffd2J",
		"a\x00\t\x7f\u0085b": "a\ufffd\ufffd\ufffd\ufffdb",
		"a\u2028b\u2029":     "a\ufffdb\ufffd",
		"\u202eabc\u2066":    "\ufffdabc\ufffd",
		"Jos\xe9 \x9b":       "Jos\ufffd \ufffd",
		a(201):               a(200),
		a(197) + "山a":        a(197) + "山",
		a(198) + "山a":        a(198),
		a(197) + "\n":        a(197) + "\ufffd",
		a(198) + "\n":        a(198),
	} {
		require.Equal(t, want, schema.CleanText(text))
		require.Error(t, schema.CheckText(text), "%+q", text)
		require.NoError(t, schema.CheckText(want), "%+q", want)
	}
}

func TestCleanTextOnEveryCharacter(t *testing.T) {
	const directionMarks = "\u061c\u200e\u200f" // these act like one invisible letter
	for r := range unicode.MaxRune + 1 {
		text, want := string(r), string(r)
		if unicode.In(r, unicode.Cc, unicode.Zl, unicode.Zp, unicode.Bidi_Control) &&
			!strings.ContainsRune(directionMarks, r) {
			want = "\ufffd"
		}
		if got, err := schema.CleanText(text), schema.CheckText(text); got != want || (err == nil) != (text == want) {
			t.Fatalf("%U: CleanText returned %+q, and CheckText %v", r, got, err)
		}
	}
}

func FuzzCleanText(f *testing.F) {
	for _, text := range testenv.Texts(50) {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		clean := schema.CleanText(text)
		require.NoError(t, schema.CheckText(clean))
		require.Equal(t, schema.CheckText(text) == nil, clean == text)
		original, kept := []rune(text), []rune(clean)
		for i, r := range kept {
			require.Contains(t, []rune{original[i], unicode.ReplacementChar}, r)
		}
		if len(kept) < len(original) {
			require.Greater(t, len(clean), 200-utf8.UTFMax, "it was cut too early")
		}
	})
}
