package discover

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	"healer/postgres/conninfo"
)

// hints are the texts from which a node's name may be found.
type hints struct {
	// cluster is the setting cluster_name.
	cluster string
	// node is its name in the extension.
	node string
	// applications are the application_names with which it connects to its providers.
	applications []string
	// readers are the subscriptions and slots through which others read from it, own those through
	// which it reads from others.
	readers, own []string
	host         string
}

// nameAll names all nodes, by the first method that gives each a name of its own. If the nodes come
// in the same order, the names do not depend on the node that was asked first.
func nameAll(nodes []hints) (names []string, how string) {
	for _, way := range []struct {
		how  string
		name func([]hints) []string
	}{
		{"the names of the engine's nodes", each(func(h hints) string { return h.node })},
		{"the setting cluster_name", each(func(h hints) string { return h.cluster })},
		{"application_name of the subscriptions", each(func(h hints) string { return only(h.applications) })},
		{"the names of subscriptions and slots", words(func(h hints) []string { return h.readers })},
		{"the names of subscriptions and slots", words(func(h hints) []string { return append(slices.Clone(h.readers), h.own...) })},
		{"the names of subscriptions and slots", words(func(h hints) []string { return h.own })},
		{"the names of the hosts", each(func(h hints) string { return label(h.host) })},
	} {
		if names := way.name(nodes); usable(names) {
			return names, way.how
		}
	}
	for i := range nodes {
		names = append(names, "n"+strconv.Itoa(i+1))
	}
	return names, "their order, by host and port"
}

func each(name func(hints) string) func([]hints) []string {
	return func(nodes []hints) (names []string) {
		for _, n := range nodes {
			names = append(names, strings.ToLower(name(n)))
		}
		return names
	}
}

// usable reports whether these names are valid in a cluster file. They must also differ if only
// [a-z0-9_] count, as in names of slots.
func usable(names []string) bool {
	form := regexp.MustCompile(`^[a-z0-9][a-z0-9_-]{0,31}$`)
	seen := map[string]bool{}
	for _, n := range names {
		slot := strings.ReplaceAll(n, "-", "_")
		if !form.MatchString(n) || seen[slot] {
			return false
		}
		seen[slot] = true
	}
	return true
}

// only is the common value; "" if they differ.
func only(all []string) string {
	if len(all) == 0 || slices.ContainsFunc(all, func(s string) bool { return s != all[0] }) {
		return ""
	}
	return all[0]
}

// label is the first label of a host's name; "" for an address.
func label(host string) string {
	if conninfo.Local(host) || strings.Contains(host, ":") || !strings.ContainsAny(host, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ") {
		return ""
	}
	first, _, _ := strings.Cut(host, ".")
	return first
}

// words names each node by the one word that all its texts have, and that is not common to all
// texts of another node.
func words(texts func(hints) []string) func([]hints) []string {
	return func(nodes []hints) []string {
		common := make([][]string, len(nodes))
		count := map[string]int{}
		for i, n := range nodes {
			common[i] = shared(texts(n))
			for _, w := range common[i] {
				count[w]++
			}
		}
		names := make([]string, len(nodes))
		for i := range nodes {
			own := slices.DeleteFunc(common[i], func(w string) bool { return count[w] > 1 })
			if len(own) == 1 {
				names[i] = own[0]
			}
		}
		return names
	}
}

// shared are the words that are in every text.
func shared(texts []string) (out []string) {
	for i, t := range texts {
		has := strings.FieldsFunc(strings.ToLower(t), func(r rune) bool {
			return (r < 'a' || r > 'z') && (r < '0' || r > '9')
		})
		if i == 0 {
			out = has
			continue
		}
		out = slices.DeleteFunc(out, func(w string) bool { return !slices.Contains(has, w) })
	}
	slices.Sort(out)
	return slices.Compact(out)
}
