package figures

import "fmt"

// Subscribers are the results of make bench-subscribers.
type Subscribers []Subscriber

// Subscriber has the times of one example, from the kill of its node until it prints node.failed.
type Subscriber struct {
	Name     string    `json:"name"`
	Informed []float64 `json:"informed_ms"`
}

// Table has the medians, and in brackets the worst.
func (all Subscribers) Table() string {
	const head = "| subscriber | runs | has `node.failed` after, ms |\n|---|---:|---:|\n"
	return table(head, rowsOf(all, func(s Subscriber) string {
		return fmt.Sprintf("| %s | %d | %s |\n", s.Name, len(s.Informed), withWorst(s.Informed))
	}))
}
