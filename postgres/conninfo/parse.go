package conninfo

import (
	"errors"
	"strings"
)

// space has the characters that libpq accepts as a space between parameters.
const space = " \t\r\n\v\f"

// Parse parses a connection string as libpq does, a URL or keywords and values, and
// refuses what libpq refuses. Its errors name a keyword, never a value.
func Parse(dsn string) (Params, error) {
	words, err := split(dsn)
	if err != nil {
		return nil, err
	}
	secret := false
	for _, w := range words {
		secret = secret || w.open
		switch {
		case !known(w.Key):
			return nil, unknown(w.Key, secret)
		case w.Param == Param{"sslmode", ""}:
			return nil, errors.New("sslmode is empty")
		}
	}
	p := params(words)
	return p, p.Check()
}

// ParseStored parses a connection string that a server has accepted, such as a
// subscription's. The libpq there may be newer, so it accepts any keyword.
func ParseStored(dsn string) (Params, error) {
	words, err := split(dsn)
	return params(words), err
}

// word is a keyword and its value as written in the string.
type word struct {
	Param
	// open is set when this or what follows may be part of a secret: of a password with a
	// space that is not quoted.
	open bool
}

func params(words []word) (p Params) {
	for _, w := range words {
		p = p.With(w.Key, w.Value)
	}
	return p
}

func split(dsn string) ([]word, error) {
	if strings.ContainsRune(dsn, 0) {
		return nil, errors.New("the connection string contains a zero byte")
	}
	for _, scheme := range []string{"postgres://", "postgresql://"} {
		if rest, ok := strings.CutPrefix(dsn, scheme); ok {
			return splitURL(rest)
		}
	}
	return splitWords(dsn)
}

func splitWords(s string) (words []word, err error) {
	for {
		s = strings.TrimLeft(s, space)
		if s == "" {
			return words, nil
		}
		key, rest, ok := strings.Cut(s, "=")
		key = strings.TrimRight(key, space)
		switch {
		case typographic(key):
			return nil, errTypographic
		case !ok && len(words) == 0:
			return nil, errors.New("the connection string is neither a URL nor a list of keyword=value pairs")
		case !ok || key == "" || strings.ContainsAny(key, space):
			return nil, errors.New("the connection string has a word that is not a keyword=value pair: put a value with spaces in single quotes")
		}
		rest = strings.TrimLeft(rest, space)
		quoted := strings.HasPrefix(rest, "'")
		var value string
		value, s, ok = cutValue(rest, quoted)
		if !ok {
			return nil, errors.New("the connection string has a single quote that is not closed")
		}
		words = append(words, word{Param{key, value}, !quoted && isSecret(key)})
	}
}

// cutValue returns the value at the beginning of s, up to the next space or in quotes.
func cutValue(s string, quoted bool) (value, rest string, ok bool) {
	if quoted {
		s = s[1:]
	}
	var b strings.Builder
	for i := 0; i < len(s); i++ {
		switch c := s[i]; {
		case c == '\\':
			// A backslash at the very end is ignored.
			i++
			if i < len(s) {
				b.WriteByte(s[i])
			}
		case quoted && c == '\'':
			return b.String(), s[i+1:], true
		case !quoted && strings.IndexByte(space, c) >= 0:
			return b.String(), s[i:], true
		default:
			b.WriteByte(c)
		}
	}
	return b.String(), "", !quoted
}

var errTypographic = errors.New("the connection string has typographic quotes, as word processors insert them: use plain ones, or none")

// typographic reports whether a text has quotes or spaces that only look like normal
// ones.
func typographic(s string) bool {
	return strings.ContainsAny(s, "“”„‟‘’‚‛«»‹›\u00a0")
}
