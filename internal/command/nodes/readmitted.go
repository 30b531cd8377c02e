package nodes

import (
	"fmt"
	"io"
	"strings"

	"healer/internal/workflow/member"
)

// readmitted is the result of `healer node readmit`.
type readmitted struct {
	member.Recognition
	DryRun bool `json:"dry_run"`
	// Readmitted is true once the fences name the server, or all rows are equal.
	Readmitted bool `json:"readmitted"`
	// Joined is true if the command has only waited for another run, which took the node back.
	Joined bool `json:"joined,omitempty"`
	// Reunited says how the rows are made equal, if the node's log does not continue what the others
	// have applied of it.
	Reunited *reunited `json:"reunited,omitempty"`

	// agents is true if an agent answers.
	agents bool
}

// write shows the evidence, the risk, and what was done.
func (r *readmitted) write(w io.Writer) {
	if r.Joined {
		writeJoined(w, r.Node)
		return
	}
	if r.Reunited != nil {
		r.Reunited.write(w, r.Node)
		return
	}
	fmt.Fprintf(w, "%s is the server with system identifier %d, on timeline %d\n", r.Node, r.Identity.SystemID, r.Identity.Timeline)
	for _, s := range r.Evidence {
		mark := map[bool]string{true: "yes", false: "?"}[s.Holds]
		fmt.Fprintf(w, "%-4s %s: %s\n", mark, s.Node, s.What)
	}
	switch {
	case len(r.FencedOff) == 0:
		fmt.Fprintf(w, "there is nothing to confirm: no node has stopped replicating from %s because of doubts about its identity\n", r.Node)
		fmt.Fprintf(w, "if it has lost transactions nevertheless, merge its rows with the others': healer node readmit %s --force --dry-run\n", r.Node)
	case r.Readmitted && r.agents:
		fmt.Fprintf(w, "%s is accepted as the same server that was lost: the agents will rejoin it (healer status); healer verify compares its rows with the others'\n", r.Node)
	case r.Readmitted:
		fmt.Fprintf(w, "%s is accepted as the same server that was lost: the agents will rejoin it as soon as they run\n", r.Node)
	case r.Needless:
		fmt.Fprintf(w, "this proves that it is the same server: the agents will rejoin %s automatically\n", r.Node)
	default:
		fmt.Fprintf(w, "the risk: if it is another server, or an older state of this one, %s will silently skip its commits up to LSN %s, "+
			"and its rows will stay different; when in doubt: healer node rebuild %s --dry-run\n",
			strings.Join(r.FencedOff, " and "), r.Applied, r.Node)
	}
}
