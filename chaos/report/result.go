package report

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"healer/chaos/check"
	"healer/chaos/history"
	"healer/chaos/internal/trial"
)

// Result is the result of one run, as a line of JSON.
type Result struct {
	Seed  uint64 `json:"seed"`
	Name  string `json:"name,omitempty"`
	Plot  string `json:"plot,omitempty"`
	Nodes int    `json:"nodes"`
	// Version and Revision are the release and the commit of the agents' program, as far as it knows them.
	Version  string `json:"version,omitempty"`
	Revision string `json:"revision,omitempty"`
	// Configuration has the lines that the scenario adds to the agents' file; none for a bare file.
	Configuration string `json:"configuration"`
	// PG is PostgreSQL's major version. If the nodes have several, it is the oldest, and
	// Majors has those of n1, n2 and so on.
	PG     int   `json:"pg"`
	Majors []int `json:"pg_nodes,omitempty"`
	// Engine is what replicated them; empty for PostgreSQL's own logical replication.
	Engine string `json:"engine,omitempty"`
	// Epoch is how many times the servers had used up 2^32 transaction ids.
	Epoch int `json:"epoch,omitempty"`
	// RoundTripMS is the round trip that was put between any two nodes, in milliseconds.
	RoundTripMS int64 `json:"round_trip_ms,omitempty"`
	// Writers is that key of the agents' file, if the clients followed the primary. Moves is how often they got
	// another one, Unsent how many of their acknowledged transactions no survivor had at a failover.
	Writers string `json:"writers,omitempty"`
	Moves   int    `json:"moves,omitempty"`
	Unsent  int    `json:"unsent,omitempty"`
	// Commit is that key. Acknowledged is how many writes were acknowledged to them, Lost how many of these a node lacks at the end.
	Commit       string `json:"commit,omitempty"`
	Acknowledged int    `json:"acknowledged,omitempty"`
	Lost         int    `json:"lost,omitempty"`
	// DDLTriggers is the key ddl_triggers.
	DDLTriggers bool `json:"ddl_triggers,omitempty"`
	// PauseMS is the longest time in which they could not write, in milliseconds.
	PauseMS int64 `json:"pause_ms,omitempty"`
	// AtOnce is the most faults that were in force at one time under these clients.
	AtOnce int `json:"at_once,omitempty"`
	// Rebuilt are the nodes that agents have rebuilt under these clients, once for each rebuild.
	Rebuilt []string `json:"rebuilt,omitempty"`
	// Handovers is how many writes of roaming clients followed one on another node; Moves is then how often a tenant
	// left a failed node. HealthyMS is the time from the last fault until all of them wrote on a healthy cluster, or
	// until the run gave up, in milliseconds.
	Handovers int   `json:"handovers,omitempty"`
	HealthyMS int64 `json:"healthy_ms,omitempty"`
	// Releases is how many migrations of their tables committed, Retries how many attempts did not. LateWrites is how
	// many writes a release has missed; Unsent is then how many of these a fenced node made.
	Releases   int `json:"releases,omitempty"`
	Retries    int `json:"retries,omitempty"`
	LateWrites int `json:"late_writes,omitempty"`
	// Application is what the run has shown about a user's own.
	Application *trial.Verdict `json:"application,omitempty"`
	// Faults are the kinds of the faults that were made.
	Faults     []string          `json:"faults"`
	Violations []check.Violation `json:"violations"`
	// NeedsPerson has the codes of the failures with which Healer still waited for a decision at the end.
	NeedsPerson []string `json:"needs_person,omitempty"`
	// Decisions are those that the run has made as the operator.
	Decisions []history.Decision `json:"decisions,omitempty"`
	// RTOMS is the longest time from a loss to its verified recovery, in milliseconds; 0
	// if nothing was recovered.
	RTOMS float64 `json:"rto_ms"`
	// Healings are the losses, each with the times of its detection and recovery.
	Healings []check.Healing `json:"healings,omitempty"`
	// Transactions is how many the clients made, TookMS how long the run took.
	Transactions int   `json:"transactions"`
	TookMS       int64 `json:"took_ms"`
	// Load is the machine's load average of the minute in which the run ended; 0 if
	// unknown.
	Load float64 `json:"load,omitempty"`
	// Cores is how many the machine has.
	Cores int `json:"cores,omitempty"`
	// UsedBefore and UsedAfter are what the agents used at rest before and after a run that measures that.
	UsedBefore []history.Usage `json:"used_before,omitempty"`
	UsedAfter  []history.Usage `json:"used_after,omitempty"`
	// Skipped are faults that were not made.
	Skipped []string `json:"skipped,omitempty"`
	// Trouble is why the run could not be judged, if so.
	Trouble string `json:"trouble,omitempty"`
	// Kept is the directory with everything that may explain a failure.
	Kept string `json:"kept,omitempty"`
}

// Failed reports whether the run found a bug of Healer or of the test itself.
func (r Result) Failed() bool { return len(r.Violations) > 0 || r.Trouble != "" }

// Asked returns the codes of the failures that needed a person, whether the run has answered them or not.
func (r Result) Asked() []string {
	codes := slices.Clone(r.NeedsPerson)
	for _, d := range r.Decisions {
		codes = append(codes, d.Code)
	}
	return codes
}

// PostgreSQL describes the versions of the nodes: "18", "16, 18, 17", or "15 with spock".
func (r Result) PostgreSQL() string {
	if len(r.Majors) == 0 {
		return with(strconv.Itoa(r.PG), r.Engine)
	}
	words := make([]string, len(r.Majors))
	for i, major := range r.Majors {
		words[i] = strconv.Itoa(major)
	}
	return strings.Join(words, ", ")
}

// with adds the engine to a version, unless it is PostgreSQL's own.
func with(version, engine string) string {
	if engine == "" {
		return version
	}
	return version + " with " + engine
}

// Read reads results from JSON lines. Unknown fields are ignored.
func Read(r io.Reader) ([]Result, error) {
	dec := json.NewDecoder(r)
	var all []Result
	for {
		var x Result
		err := dec.Decode(&x)
		if errors.Is(err, io.EOF) {
			return all, nil
		}
		if err == nil && (x.Nodes < 1 || x.PG < 1) {
			err = fmt.Errorf("nodes is %d and pg is %d: this is not the result of a chaos run", x.Nodes, x.PG)
		}
		if err != nil {
			return nil, fmt.Errorf("result %d: %w", len(all)+1, err)
		}
		all = append(all, x)
	}
}

// judged returns the results of the runs that could be judged.
func judged(all []Result) []Result {
	return slices.DeleteFunc(slices.Clone(all), func(r Result) bool { return r.Trouble != "" })
}

// kindly renders the kind of a fault as words.
func kindly(kind string) string { return strings.ReplaceAll(kind, "_", " ") }
