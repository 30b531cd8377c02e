package config

import (
	"regexp"
	"strconv"
	"strings"
)

// Secrets are hidden in the text and not in the parsed values, because a file that
// does not parse has secrets too.

// knownLine matches a line that begins a field of this file other than a DSN.
// The value of any other key may be a secret, such as that of `password:`.
const knownLine = `^\s*(?:-\s+)?\{?\s*["']?(?:cluster|engine|mode|nodes|name|gossip|api|nats|client|listen|url|` +
	`profile|writers|commit|ddl_triggers|links|schema|heal|roles|follow|primary|prefer|repairs|verification|repair|readmit|rebuild|duplicates|` +
	`hooks|on|timeout|user|tls|(?:client_)?(?:ca|cert)_file|detection|recovery|keeper|slots|history|keep|max_bytes|quorum|conflicts|interval|warn_bytes|\w+_(?:interval|timeout|after|ttl|grace))["']?\s*:(?:\s|$)`

// anyKey matches a line that begins with something like a key.
const anyKey = `^\s*(?:-\s+)?\{?\s*["']?[\w.<-]{1,40}["']?\s*:(?:\s|$)`

// secrets matches what must not be shown of a line: everything after dsn, because
// a closing quote may be misplaced, and whatever looks like a password.
func secrets() []*regexp.Regexp {
	return []*regexp.Regexp{
		regexp.MustCompile(`dsn\w*["']?\s*:\s*(\S.*)`),
		regexp.MustCompile(`://([^@\s]*)@`),
		// Instead of a file's path there may be the secret that belongs into the file.
		// The path of a web hook's URL is often a secret.
		regexp.MustCompile(`(?:(?:creds|nkey|token|password|secret|key)_file|keys)["']?\s*:\s*(["']?[^/\s"',}][^,}]*)`),
		regexp.MustCompile(`webhook["']?\s*:\s*([^\s,}]+)`),
		regexp.MustCompile(`(?i)password\s*=\s*('(?:[^'\\]|\\.)*'?|[^\s"]*)`),
	}
}

// hide replaces the secrets of a text by stars, one for one, so that columns
// still point where they did.
func hide(text string) string {
	for _, re := range secrets() {
		var b strings.Builder
		last := 0
		for _, m := range re.FindAllStringSubmatchIndex(text, -1) {
			b.WriteString(text[last:m[2]])
			b.WriteString(stars(text[m[2]:m[3]]))
			last = m[3]
		}
		b.WriteString(text[last:])
		text = b.String()
	}
	return text
}

// hideLine returns line i, counted from 0, with its secrets hidden. The value of
// an unknown key is hidden, and so is a whole line that may continue a secret.
func hideLine(lines []string, i int) string {
	known, key := regexp.MustCompile(knownLine), regexp.MustCompile(anyKey)
	line := strings.Map(func(r rune) rune {
		if invisible(r) {
			return ' '
		}
		return r
	}, lines[i])
	if known.MatchString(line) {
		return hide(line)
	}
	if k := key.FindString(line); k != "" {
		return k + stars(line[len(k):])
	}
	if strings.ContainsAny(line, `=:@"'`) {
		return stars(line)
	}
	for j := i - 1; j >= 0; j-- {
		if known.MatchString(lines[j]) {
			return hide(line)
		}
		if strings.Contains(lines[j], ":") {
			return stars(line)
		}
	}
	return hide(line)
}

// show quotes a value for a message: its first line, up to 60 characters.
func show(s string) string {
	s, rest, _ := strings.Cut(strings.TrimSpace(hide(s)), "\n")
	if r := []rune(s); len(r) > 60 {
		s, rest = string(r[:60]), "more"
	}
	if rest != "" {
		return strconv.Quote(s) + "..."
	}
	return strconv.Quote(s)
}

// hideKey returns a key as it may be shown: text that does not look like a key
// may be a part of a secret.
func hideKey(name string) string {
	if regexp.MustCompile(`^[\w.<-]{1,40}$`).MatchString(name) {
		return name
	}
	return stars(name)
}

// stars replaces all but spaces and tabs, so that the line keeps its columns.
func stars(s string) string {
	return strings.Map(func(r rune) rune {
		if r == ' ' || r == '\t' {
			return r
		}
		return '*'
	}, s)
}
