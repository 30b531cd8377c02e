package api

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// roles is a Source that also says where clients may write, and moves the primary.
type roles interface {
	// Check answers a load balancer from memory, with why this agent's node is not for its clients; empty if it is.
	// by tells those who ask apart, as far as that is possible; it is empty for one that sends no clients. maxLag, unless nil, is how many bytes of another node's
	// WAL the node may lack.
	Check(by string, primary bool, maxLag *uint64) (why string)
	// Switchover hands the role of the primary to another node. A refusal is a *topology.Fault.
	Switchover(ctx context.Context, r SwitchoverRequest) (Switched, error)
}

// balancerStates is a Source that wants to know whether a load balancer, at the check that it has just made for the
// primary, sends clients to another node.
type balancerStates interface {
	Said(by string, elsewhere bool)
}

// Primary is the role of the node that clients use for tables that need a single writer.
type Primary struct {
	// Node is the primary; empty while there is none.
	Node string `json:"node,omitempty"`
	// Term grows whenever the role moves.
	Term uint64 `json:"term"`
	// Why says why there is no primary, Remedy what an operator can do.
	Why    string `json:"why,omitempty"`
	Remedy string `json:"remedy,omitempty"`
	// Vacant is for how long clients that follow the role have had no primary; 0 if there is one, or nobody follows it.
	Vacant Duration `json:"vacant,omitempty"`
	// Takeover estimates how long the other nodes would need to apply the commits that they have confirmed, if the primary were lost
	// now; 0 if they are less than five seconds behind.
	Takeover Duration `json:"takeover,omitempty"`
	// Candidates are the nodes that could have the role now, the preferred ones first.
	Candidates []string `json:"candidates,omitempty"`
	// NotWritable is why this agent answers /writable with 503; empty if it answers 200.
	NotWritable string `json:"not_writable,omitempty"`
}

// SwitchoverRequest is the body of POST /v1/control/switchover.
type SwitchoverRequest struct {
	// Node is to be the primary; empty for the first candidate.
	Node string `json:"node,omitempty"`
	// Force waits for no transaction that the node lacks. The node's own agent must be told first.
	Force  bool   `json:"force,omitempty"`
	By     string `json:"by,omitempty"`
	Reason string `json:"reason,omitempty"`
	// DryRun checks the request and changes nothing.
	DryRun bool `json:"dry_run,omitempty"`
}

// Switched is the answer to a switchover.
type Switched struct {
	// From was the primary, To is now, or would be without the dry run. From is empty if there was none.
	From string `json:"from,omitempty"`
	To   string `json:"to"`
	// Paused is how long there was no primary.
	Paused Duration `json:"paused"`
	// MayLose says which transactions a forced node goes on without; empty if none are known.
	MayLose string `json:"may_lose,omitempty"`
	DryRun  bool   `json:"dry_run,omitempty"`
}

// PostSwitchover asks the agent at addr for a switchover. If it refuses, the error is a *topology.Fault
// with its code and hint.
func PostSwitchover(ctx context.Context, client *http.Client, addr, token string, r SwitchoverRequest) (Switched, error) {
	var s Switched
	err := post(ctx, client, addr, "/v1/control/switchover", token, r, &s)
	return s, err
}

// roleRoutes are those for load balancers, which HAProxy asks with OPTIONS by default, and the switchover.
func roleRoutes(o Options, role roles) []route {
	writable, primary := check(role, false), check(role, true)
	return []route{
		{"GET /writable", writable},
		{"OPTIONS /writable", writable},
		{"GET /primary", primary},
		{"OPTIONS /primary", primary},
		{"POST /v1/control/switchover", change(authorizerOf(o), func(r *http.Request, in SwitchoverRequest) (Switched, error) {
			return role.Switchover(r.Context(), in)
		})},
	}
}

func check(role roles, primary bool) http.Handler {
	yes := map[bool]string{false: "writable\n", true: "primary\n"}[primary]
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		host, _, _ := net.SplitHostPort(r.RemoteAddr) // the server has written it
		agent := r.UserAgent()
		by := host + " " + r.Method + " " + agent[:min(len(agent), 64)]
		var maxLag *uint64
		query := r.URL.Query()
		if query.Has("watch") {
			by = ""
		}
		if query.Has("lag") {
			limit, err := parseBytes(query.Get("lag"))
			if err != nil {
				plain(w, http.StatusBadRequest, "lag is "+err.Error()+"\n")
				return
			}
			maxLag = &limit
		}
		why := role.Check(by, primary, maxLag)
		if states, wanted := role.(balancerStates); wanted && primary {
			states.Said(by, sendsElsewhere(r.Header.Get("X-Haproxy-Server-State")))
		}
		if why != "" {
			plain(w, http.StatusServiceUnavailable, why+"\n")
			return
		}
		plain(w, http.StatusOK, yes)
	})
}

// sendsElsewhere reads the header of HAProxy's `http-check send-state`, such as "DOWN 0/1; name=primary/n2; weight=1/1". The
// second weight is that of all servers that are up.
func sendsElsewhere(state string) bool {
	_, weights, _ := strings.Cut(state, "; weight=")
	var own, all int
	if _, err := fmt.Sscanf(weights, "%d/%d", &own, &all); err != nil {
		return false
	}
	if !strings.HasPrefix(state, "UP") {
		own = 0
	}
	return all > own
}

// vacantLong is longer than any election takes.
const vacantLong = 5 * time.Second

// takeoverLong is the longest takeover with which a cluster is healthy.
const takeoverLong = time.Minute

// assessPrimary: where clients follow the role, they cannot write without it.
func assessPrimary(s Status) []Reason {
	p := s.Primary
	if p != nil && time.Duration(p.Takeover) >= takeoverLong {
		return []Reason{degraded("takeover_slow", "if %s were lost, clients would wait while the other nodes apply its commits of the last %s (takeover_slow); "+
			"end what holds up their apply workers, or reduce the writes", p.Node, time.Duration(p.Takeover))}
	}
	if p == nil || p.Vacant == 0 {
		return nil
	}
	return []Reason{degraded("no_primary", "there is no primary (no_primary): %s; %s", p.Why, p.Remedy).criticalIf(time.Duration(p.Vacant) >= vacantLong)}
}

// parseBytes reads a size with PostgreSQL's units, as Patroni does.
func parseBytes(s string) (uint64, error) {
	number := strings.TrimRight(s, "kKMGTiB")
	shift, known := map[string]int{
		"": 0, "B": 0, "kB": 10, "KB": 10, "KiB": 10, "MB": 20, "MiB": 20, "GB": 30, "GiB": 30, "TB": 40, "TiB": 40,
	}[s[len(number):]]
	n, err := strconv.ParseFloat(strings.TrimSpace(number), 64)
	if size := n * float64(int64(1)<<shift); known && err == nil && size >= 0 && size < 1<<63 {
		return uint64(size), nil
	}
	return 0, errors.New("not a size: write bytes, or a number with kB, MB, GB or TB; " +
		"as in PostgreSQL, the unit is case-sensitive")
}

func collectPrimary(s Status, set func(string, float64, ...string)) {
	p := s.Primary
	if p == nil {
		return
	}
	set("primary_term", float64(p.Term))
	set("primary_takeover_seconds", time.Duration(p.Takeover).Seconds())
	for _, n := range s.Nodes {
		set("primary", one(n.Name == p.Node), n.Name)
		if n.Name == s.Agent {
			set("writable", one(p.NotWritable == ""), n.Name)
		}
	}
}
