// Package quorum interprets synchronous_standby_names when it lists subscriptions of the mesh. It works out which survivors must
// be read to be sure that one of them has every acknowledged commit, and whether a node's commits can currently be confirmed. It
// is pure.
package quorum

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Names is a parsed value of synchronous_standby_names. FIRST and ANY are not distinguished, because both guarantee that Needed
// of the listed standbys have each acknowledged commit.
type Names struct {
	Needed int
	List   []string
}

// The grammar is that of syncrep_gram.y.
var (
	counted = regexp.MustCompile(`(?is)^\s*(?:any\s+|first\s+)?(\d+)\s*\((.*)\)\s*$`)
	listed  = regexp.MustCompile(`(?:"[^"]*")+|[^\s,"]+`)
)

// Parse reads a value that the server has accepted.
func Parse(setting string) (n Names) {
	list := setting
	if m := counted.FindStringSubmatch(setting); m != nil {
		n.Needed, _ = strconv.Atoi(m[1]) // digits
		list = m[2]
	}
	for _, name := range listed.FindAllString(list, -1) {
		if inner, quoted := strings.CutPrefix(name, `"`); quoted {
			name = strings.ReplaceAll(strings.TrimSuffix(inner, `"`), `""`, `"`)
		}
		n.List = append(n.List, name)
	}
	if len(n.List) > 0 {
		n.Needed = max(n.Needed, 1)
	}
	return n
}

// String formats the value with ANY. It is empty if the list is.
func (n Names) String() string {
	if len(n.List) == 0 {
		return ""
	}
	quoted := make([]string, len(n.List))
	for i, name := range n.List {
		quoted[i] = `"` + strings.ReplaceAll(name, `"`, `""`) + `"`
	}
	return fmt.Sprintf("ANY %d (%s)", n.Needed, strings.Join(quoted, ", "))
}

func (n Names) has(application string) bool {
	return slices.ContainsFunc(n.List, func(name string) bool { return matches(name, application) })
}

// matches reports whether a listed name matches a connection's application_name, by the server's rule.
func matches(name, application string) bool {
	return name == "*" || strings.EqualFold(name, application)
}
