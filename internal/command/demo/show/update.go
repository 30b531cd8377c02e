package show

import (
	"fmt"
	"time"

	"healer/events"
	"healer/topology"
)

// Update is an event of the run: one of the types below.
type Update interface{ update() }

// Stamp is the time of an update since the start of the run.
type Stamp time.Duration

// Clock is the stamp in seconds.
func (s Stamp) Clock() string { return fmt.Sprintf("%6.2fs", time.Duration(s).Seconds()) }

// Step is a step of the scenario that begins, or that has ended if Took is not zero.
type Step struct {
	At Stamp
	// Name identifies the step; What describes it or, at its end, its result.
	Name, What string
	Ended      bool
	Took       time.Duration
	Err        error
}

// Note is a line of text.
type Note struct {
	At   Stamp
	Text string
}

// Life is the state of a node's processes, and the other agents' verdict.
type Life struct {
	At   Stamp
	Node string
	// Server and Agent are true if the processes run.
	Server, Agent bool
	// Verdict is the verdict of the surviving agents: alive, suspect, failed, returned; empty if
	// there is none.
	Verdict string
}

// Progress is a node's own newest position, and what it has applied of each origin.
type Progress struct {
	Node    string
	Head    topology.LSN
	Applied map[string]topology.LSN
	// Fenced are the origins that it is fenced off from.
	Fenced []string
}

// Rates is what the workload writes.
type Rates struct {
	At    Stamp
	Nodes []Rate
}

// Rate is what is written on one node.
type Rate struct {
	Node string
	// PerSecond is the present rate of transactions, Total their number.
	PerSecond float64
	Total     int64
}

// Cut reports that a link was cut or restored.
type Cut struct {
	At       Stamp
	From, To string
	Whole    bool
}

// Happened is an event from NATS.
type Happened struct {
	At    Stamp
	Event events.Event
}

// Killed is the time of the kill, from which times are counted.
type Killed struct {
	At   Stamp
	Node string
}

// Result is the result of the run, line by line.
type Result struct {
	At    Stamp
	Good  bool
	Lines []string
}

func (Step) update()     {}
func (Note) update()     {}
func (Life) update()     {}
func (Progress) update() {}
func (Rates) update()    {}
func (Cut) update()      {}
func (Happened) update() {}
func (Killed) update()   {}
func (Result) update()   {}

// Presenter draws updates. Show may be called from several goroutines and
// returns soon.
type Presenter interface {
	Show(u Update)
	// Close returns when everything has been drawn and the terminal is restored.
	Close() error
}
