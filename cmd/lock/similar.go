package main

import (
	"strings"
	"unicode"
)

// similar reports whether typed is probably meant as want. Case, punctuation
// and one typing error after the first letter are ignored.
func similar(typed, want string) bool {
	a, b := letters(typed), letters(want)
	same := 0
	for same < min(len(a), len(b)) && a[same] == b[same] {
		same++
	}
	a, b = a[same:], b[same:]
	switch {
	case same == 0: // BLOCK_PREFIX is not a misspelt LOCK_PREFIX
		return false
	case a == "" || b == "":
		return len(a)+len(b) <= 1
	case a[1:] == b[1:], a[1:] == b, a == b[1:]:
		return true
	}
	return len(a) > 1 && len(b) > 1 && a[0] == b[1] && a[1] == b[0] && a[2:] == b[2:]
}

// letters returns the letters and digits of s in lower case.
func letters(s string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsLetter(r) || unicode.IsDigit(r) {
			return unicode.ToLower(r)
		}
		return -1
	}, s)
}
