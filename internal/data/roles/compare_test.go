package roles

import (
	"strings"
	"testing"
)

// state reads properties such as "attribute web LOGIN=true". The role old came from a primary.
func state(text string) State {
	s := State{properties: map[Property]string{}, agent: "healer", permitted: true, taken: reading{IDs: map[string]string{"7": "1/7"}}}
	for item := range strings.SplitSeq("role web=1/5; role healer=1/6; attribute healer REPLICATION=true; "+text, ";") {
		key, value, _ := strings.Cut(item, "=")
		if words := append(strings.Fields(key), ""); len(words) > 1 {
			s.properties[Property{Kind: words[0], Role: words[1], Name: words[2]}] = value
		}
	}
	return s
}

func TestCompare(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ primary, node, want string }{
		"a new role comes first":  {"role new=1/8; attribute new PASSWORD=x", "", `+role "new" +PASSWORD of role "new"`},
		"another OID is the same": {"role new=1/8", "role new=2/9", ""},
		"an unreadable password":  {"", "attribute web PASSWORD=x", ""},
		"a dropped role":          {"", "role old=2/7; attribute old LOGIN=true; membership web old=set", `-LOGIN of role "old" -role "old"`},
		"the node's own role":     {"", "role own=2/9; attribute own LOGIN=true", `?role "own"`},
		"a superuser on one node": {"attribute web LOGIN=true", "attribute web SUPERUSER=true", `?SUPERUSER of role "web" ?LOGIN of role "web"`},
		"a local role":            {"role mine=1/8", "", `?role "mine"`},
		"Healer gains a group":    {"membership healer web=set", "", `+the membership of role "healer" in "web"`},
		"and loses none":          {"", "membership healer web=set", `?the membership of role "healer" in "web"`},
		"its settings are own":    {"setting healer lock_timeout=0", "", ""},
	} {
		var got []string
		for _, change := range Compare(state(c.primary), state(c.node), []string{"mine"}) {
			switch {
			case change.Local || change.Obstacle != "":
				got = append(got, "?"+change.String())
			case change.Value == nil:
				got = append(got, "-"+change.String())
			default:
				got = append(got, "+"+change.String())
			}
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}
