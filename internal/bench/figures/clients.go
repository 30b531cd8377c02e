package figures

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"healer/internal/bench/bench"
)

// Clients is a file of make bench-clients.
type Clients struct {
	Failovers []Failover `json:"failovers"`
	Stalls    []Stalls   `json:"stalls"`
}

// The systems that are measured.
const (
	Healer        = "healer"
	PatroniLowest = "patroni-lowest"
	HealerQuorum  = "healer-quorum"
	// HealerPrimary is HealerQuorum with one writer.
	HealerPrimary = "healer-primary"
	// PatroniSync has the lowest timeouts too.
	PatroniSync = "patroni-sync"
)

// Systems returns them in the order of the tables.
func Systems() []string {
	return []string{Healer, PatroniLowest, HealerPrimary, HealerQuorum, PatroniSync}
}

// IsHealer reports whether a system is one of Healer's.
func IsHealer(system string) bool { return strings.HasPrefix(system, Healer) }

// Waits reports whether the commits of a system wait for another node.
func Waits(system string) bool {
	return system == HealerQuorum || system == HealerPrimary || system == PatroniSync
}

func title(system string) string {
	return map[string]string{
		Healer: "Healer", PatroniLowest: "Patroni, lowest timeouts",
		HealerPrimary: "Healer, `writers: primary`", HealerQuorum: "Healer", PatroniSync: "Patroni",
	}[system]
}

// Scenario is what happens to the primary.
type Scenario struct {
	Name, title string
	// Silent: its host drops off the network. Planned: it hands over. Otherwise its processes are killed.
	Silent, Planned bool
	RTT             time.Duration
}

// Scenarios returns them in the order of the tables.
func Scenarios() []Scenario {
	return []Scenario{
		{Name: "kill", title: "SIGKILL"},
		{Name: "silent", title: "silent host", Silent: true},
		{Name: "far", title: "SIGKILL, 80 ms between nodes", RTT: 80 * time.Millisecond},
		{Name: "switchover", title: "switchover", Planned: true},
	}
}

// Failover is one run.
type Failover struct {
	System string `json:"system"`
	Case   string `json:"case"`
	// Seconds is the longest time in which no write succeeded.
	Seconds      float64 `json:"seconds"`
	Acknowledged int     `json:"acknowledged"`
	// Lost are increments that a survivor had and the counters lack, Unsent the acknowledged ones that none had.
	Lost   int `json:"lost"`
	Unsent int `json:"unsent"`
	// Missing are the acknowledged ones that the new primary lacks.
	Missing int `json:"missing"`
}

// FailoverTable has the systems whose commits wait for no other node.
func (c Clients) FailoverTable() string {
	return table("| the primary | with | runs | no write for, s | times Healer's | increments lost that a survivor had | that none had |\n"+
		"|---|---|---:|---:|---:|---:|---:|\n", failoverRows(c.Failovers, false))
}

// QuorumTable has those whose commits wait.
func (c Clients) QuorumTable() string {
	return table("| the primary | with | runs | no write for, s | times Healer's | commits acknowledged | of these lost |\n"+
		"|---|---|---:|---:|---:|---:|---:|\n", failoverRows(c.Failovers, true))
}

// failoverRows has a row for each case and system, with the median time and the sums of the rest.
func failoverRows(all []Failover, synchronous bool) string {
	var b strings.Builder
	for _, c := range Scenarios() {
		own := 0.0
		for _, system := range Systems() {
			runs := runsOf(all, system, c)
			if len(runs) == 0 || Waits(system) != synchronous {
				continue
			}
			seconds, ratio := median(runs, func(r Failover) float64 { return r.Seconds }), ""
			if IsHealer(system) {
				own = seconds
			} else if own > 0 {
				ratio = fmt.Sprintf("%.0f", seconds/own)
			}
			fmt.Fprintf(&b, "| %s | %s | %d | %.2f | %s | %s |\n", c.title, title(system), len(runs), seconds, ratio, losses(runs, synchronous))
		}
	}
	return b.String()
}

func runsOf(all []Failover, system string, c Scenario) []Failover {
	return slices.DeleteFunc(slices.Clone(all), func(r Failover) bool { return r.System != system || r.Case != c.Name })
}

func losses(runs []Failover, synchronous bool) string {
	var sum Failover
	for _, r := range runs {
		sum.Acknowledged, sum.Missing, sum.Lost, sum.Unsent = sum.Acknowledged+r.Acknowledged, sum.Missing+r.Missing, sum.Lost+r.Lost, sum.Unsent+r.Unsent
	}
	if synchronous {
		return fmt.Sprintf("%d | %d", sum.Acknowledged, sum.Missing)
	}
	return fmt.Sprintf("%d | %d", sum.Lost, sum.Unsent)
}

func median[T any](all []T, of func(T) float64) float64 {
	values := make([]float64, len(all))
	for i, x := range all {
		values[i] = of(x)
	}
	return bench.Median(values)
}
