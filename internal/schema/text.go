package schema

import (
	"errors"
	"strings"
	"unicode"
	"unicode/utf8"
)

// maxTextLen is the maximum length of an owner or a reason, in bytes.
const maxTextLen = 200

// isControl reports whether r could end a line, control a terminal, or change
// the direction of the text that follows it in a log. Every other character can be
// a part of a person's name, even if it is invisible or unknown to package unicode.
func isControl(r rune) bool {
	switch {
	case r == '\u2028', r == '\u2029': // line and paragraph separators
		return true
	case '\u202a' <= r && r <= '\u202e', '\u2066' <= r && r <= '\u2069': // embeddings, overrides and isolates
		return true
	}
	return unicode.IsControl(r)
}

// CheckText returns an error unless text is valid as an owner or a reason.
func CheckText(text string) error {
	switch {
	case len(text) > maxTextLen:
		return errors.New("text is longer than 200 bytes")
	case !utf8.ValidString(text) || strings.ContainsFunc(text, isControl):
		return errors.New("text contains unprintable characters")
	}
	return nil
}

// CleanText returns a copy of text that passes CheckText. It replaces control
// characters and invalid bytes with U+FFFD, and drops the characters that do not fit.
func CleanText(text string) string {
	var clean strings.Builder
	clean.Grow(min(len(text), maxTextLen))
	for _, r := range text { // an invalid byte gives U+FFFD
		if isControl(r) {
			r = unicode.ReplacementChar
		}
		if clean.Len()+utf8.RuneLen(r) > maxTextLen {
			break
		}
		clean.WriteRune(r)
	}
	return clean.String()
}
