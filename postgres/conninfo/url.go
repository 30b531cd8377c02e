package conninfo

import (
	"errors"
	"net/url"
	"strings"
)

// splitURL parses a URL after its scheme, as libpq does: user and password end at the
// first @, unless there is a slash before it.
func splitURL(s string) (words []word, err error) {
	if i := strings.IndexAny(s, "@/"); i >= 0 && s[i] == '@' {
		user, password, _ := strings.Cut(s[:i], ":")
		words = append(words, word{Param{"user", user}, false}, word{Param{"password", password}, false})
		s = s[i+1:]
	}
	hosts, s, err := splitHosts(s)
	if err != nil {
		return nil, err
	}
	path, query, _ := strings.Cut(s, "?")
	words = append(append(words, hosts...), word{Param{"dbname", strings.TrimPrefix(path, "/")}, false})
	// If the query has an @, part of the password may be here.
	open := strings.Contains(query, "@")
	for _, part := range strings.Split(query, "&") {
		key, value, ok := strings.Cut(part, "=")
		switch {
		case part == "" && query == "":
			continue
		case !ok || strings.Contains(value, "="):
			return nil, errors.New("a parameter after the ? in the URL is not of the form keyword=value")
		}
		words = append(words, word{Param{key, value}, open})
	}
	return unescape(words)
}

// splitHosts parses the hosts with their ports, up to the path or the query.
func splitHosts(s string) (words []word, rest string, err error) {
	end := strings.IndexAny(s, "/?")
	if end < 0 {
		end = len(s)
	}
	s, rest = s[:end], s[end:]
	var hosts, ports []string
	for _, h := range strings.Split(s, ",") {
		host, port, _ := strings.Cut(h, ":")
		if inner, ok := strings.CutPrefix(h, "["); ok {
			var tail string
			host, tail, ok = strings.Cut(inner, "]")
			port, _ = strings.CutPrefix(tail, ":")
			if !ok || host == "" || (tail != "" && tail[0] != ':') {
				return nil, "", errors.New("a host in the URL begins with [ but is not an IPv6 address in brackets")
			}
		}
		hosts, ports = append(hosts, host), append(ports, port)
	}
	words = []word{{Param{"host", strings.Join(hosts, ",")}, false}}
	if strings.Join(ports, "") != "" {
		words = append(words, word{Param{"port", strings.Join(ports, ",")}, false})
	}
	return words, rest, nil
}

// unescape resolves the escapes, and ssl=true, which only URLs accept, for compatibility
// with JDBC.
func unescape(words []word) ([]word, error) {
	for i := range words {
		w := &words[i]
		for _, s := range []*string{&w.Key, &w.Value} {
			plain, err := url.PathUnescape(strings.Trim(*s, " "))
			if strings.Contains(strings.Trim(*s, " "), " ") {
				return nil, errors.New("a URL must not contain spaces: write %20")
			}
			if err != nil || strings.ContainsRune(plain, 0) {
				return nil, errors.New("a % in the URL must be followed by two hexadecimal digits other than 00")
			}
			*s = plain
		}
		if w.Param == (Param{"ssl", "true"}) {
			w.Param = Param{"sslmode", "require"}
		}
	}
	return words, nil
}
