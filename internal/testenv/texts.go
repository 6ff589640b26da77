package testenv

import (
	"math/rand/v2"
	"strings"
)

// Names are people's names with characters that [unicode.IsPrint] rejects.
var Names = []string{
	"山田\u3000太郎",                         // full-width space
	"Jean\u00a0Dupont",                   // no-break space
	"علی\u200cرضا",                       // zero-width non-joiner
	"ශ්\u200dරියානි",                     // zero-width joiner
	"\u200fדנה כהן\u200e",                // direction marks
	"สมชาย\u200bใจดี",                    // zero-width space
	"Müller-Lüden\u00adscheidt",          // soft hyphen
	"\ue000橋\u3000一郎",                    // a character for private use
	"\u3000 spaces on both sides \u00a0", // which nothing may trim
}

// textParts could be mistaken for parts of a stored value, or control a terminal.
var textParts = []string{
	"a", " ", "7", "山", "😀", "\u3000", "\u00a0", "\u200c", "%s", `\`, `"`,
	":broken", ":done", ":kept", ":read", " 1797555017 ", "6f0b1c52-7d1e-8a43-9c55-0e2f4b7a9d10",
	"\n", ":broken\n", "\r", "\t", "\x00", "\x1b[2J", "\u009b", "\u2028", "\u202e", "\xff", "\xe5\xb1",
	strings.Repeat("長", 40),
}

// Texts returns Names and n random texts for owners, valid or not. Every call returns the same ones.
func Texts(n int) []string {
	texts, random := append([]string(nil), Names...), rand.New(rand.NewPCG(1, 2))
	for range n {
		var text strings.Builder
		for range 1 + random.IntN(1<<random.IntN(6)) {
			text.WriteString(textParts[random.IntN(len(textParts))])
		}
		texts = append(texts, text.String())
	}
	return texts
}
