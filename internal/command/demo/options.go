package demo

import (
	"errors"
	"fmt"
	"io"
	"slices"

	"healer/config"
	"healer/events"
	"healer/internal/lab/localpg"
)

// Options are the demo's settings. The zero value is not valid; see Defaults.
type Options struct {
	// Nodes is the size of the mesh, 3 to 7.
	Nodes int
	// Major is PostgreSQL's major version: 16, 17 or 18; 0 for the newest that is installed.
	Major int
	// Kill is the node that is killed.
	Kill string
	// Rows is the least number of rows in the gap.
	Rows int
	// Commit is that key of the agents' file.
	Commit config.Commit
	// Keep keeps the cluster running at the end, until the context ends.
	Keep bool
	// Dir is the parent of the demo's directory; empty for the system's temporary directory. If it
	// existed before, it is not removed.
	Dir string
	// JSON writes one JSON object to standard output at the end, and nothing else.
	JSON bool
	// Program is the healer binary for the agents.
	Program string

	// onEvent gets every event, for tests; it may be nil.
	onEvent func(events.Event)
}

// Defaults are three nodes, the first killed, with a gap of 10,000 rows.
func Defaults() Options {
	return Options{Nodes: 3, Kill: "n1", Rows: 10000, Commit: config.CommitLocal}
}

// IO is the demo's output. Live is true if Out is a terminal and the live view is wanted.
type IO struct {
	In       io.Reader
	Out, Err io.Writer
	Live     bool
}

// The limits, which a small machine can bear.
const (
	minNodes, maxNodes = 3, 7
	maxRows            = 10_000_000
)

// check reports all invalid options.
func (o Options) check() error {
	var errs []error
	if o.Nodes < minNodes || o.Nodes > maxNodes {
		errs = append(errs, fmt.Errorf("--nodes %d: it must be %d to %d", o.Nodes, minNodes, maxNodes))
	} else if !slices.Contains(o.names(), o.Kill) {
		errs = append(errs, fmt.Errorf("--kill %q: the nodes are %v", o.Kill, o.names()))
	}
	if !slices.Contains([]int{0, 16, 17, 18}, o.Major) {
		errs = append(errs, fmt.Errorf("--pg %d: it must be 16, 17 or 18", o.Major))
	}
	if o.Rows < 1 || o.Rows > maxRows {
		errs = append(errs, fmt.Errorf("--rows %d: it must be 1 to %d", o.Rows, maxRows))
	}
	if o.Commit != config.CommitLocal && !o.quorum() {
		errs = append(errs, fmt.Errorf("--commit %q: it must be local or quorum", o.Commit))
	}
	return errors.Join(errs...)
}

func (o Options) quorum() bool { return o.Commit == config.CommitQuorum }

// names are the nodes of the mesh in order.
func (o Options) names() []string { return localpg.Names(o.Nodes) }

// survivors are all nodes but the one that is killed.
func (o Options) survivors() []string {
	return slices.DeleteFunc(o.names(), func(n string) bool { return n == o.Kill })
}

// laggard is the survivor that is made to fall behind: the last.
func (o Options) laggard() string { s := o.survivors(); return s[len(s)-1] }

// cutOff are the survivors whose links from the killed node are cut when it dies.
func (o Options) cutOff() []string {
	if o.quorum() {
		return o.survivors()
	}
	return []string{o.laggard()}
}

// ahead is the survivor that changes rows of the killed node: the first.
func (o Options) ahead() string { return o.survivors()[0] }
