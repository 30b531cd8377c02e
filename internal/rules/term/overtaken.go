package term

import (
	"slices"
	"strings"

	"healer/topology"
)

// ParseOvertaken decodes the name of a mark which says that a node has applied changes ahead of earlier ones of the
// provider, because those did not arrive in time. The function healer_ddl.keep_order makes it.
func ParseOvertaken(database, name string) (provider string, ok bool) {
	rest, ok := strings.CutPrefix(name, "healer:overtaken:"+database+":")
	provider, _, _ = strings.Cut(rest, ":")
	return provider, ok && strings.Count(rest, ":") == 1
}

// Overtaken reports whether a node has such a mark, so that it may have skipped a change or hold an older version.
func Overtaken(n topology.NodeState) bool {
	return slices.ContainsFunc(n.Subscriptions, func(sub topology.Subscription) bool { return len(sub.Overtaken) > 0 })
}
