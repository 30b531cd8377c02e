package config

import (
	"fmt"
	"strings"

	"healer/internal/text/typo"
)

// unknownRemedy says what to do about an unknown key, and which known one it
// was meant to be, if that can be guessed.
func unknownRemedy(name string, fields []field) (near, remedy string) {
	words := make([]string, 0, len(fields))
	for _, f := range fields {
		words = append(words, f.name)
	}
	if near, ok := typo.Nearest(name, words); ok {
		return near, fmt.Sprintf("did you mean %q?", near)
	}
	return "", "remove it; the keys here are " + strings.Join(words, ", ")
}
