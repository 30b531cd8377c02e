package figures

import "fmt"

// Detections are the results of make bench-detect.
type Detections []Detection

// Detection is one fault. LAN and Tuned are plain memberlist, with its defaults and with the agents' intervals.
type Detection struct {
	Name   string  `json:"name"`
	Healer Outcome `json:"healer"`
	LAN    Outcome `json:"memberlist_lan,omitzero"`
	Tuned  Outcome `json:"memberlist_tuned,omitzero"`
}

// Outcome has the trials of one system.
type Outcome struct {
	Trials int `json:"trials"`
	// Wrong is in how many of them an observer judged a node failed that had not.
	Wrong int `json:"wrong"`
	// Samples are the times until the last survivor's verdict; none if nothing is to be detected.
	Samples []float64 `json:"samples_ms,omitempty"`
}

// Table has a row for each fault.
func (all Detections) Table() string {
	const head = "| fault | trials | Healer | memberlist | memberlist, tuned |\n|---|---:|---|---|---|\n"
	return table(head, rowsOf(all, Detection.Row))
}

// Row is the fault's line of the table.
func (r Detection) Row() string {
	return fmt.Sprintf("| %s | %d | %s | %s | %s |\n",
		r.Name, r.Healer.Trials, r.Healer.cell(), r.LAN.cell(), r.Tuned.cell())
}

func (o Outcome) cell() string {
	switch {
	case o.Trials == 0:
		return "sees nothing"
	case len(o.Samples) == 0:
		return fmt.Sprintf("%d wrong", o.Wrong)
	case o.Wrong == 0:
		return withWorst(o.Samples) + " ms"
	}
	return fmt.Sprintf("%s ms, %d wrong", withWorst(o.Samples), o.Wrong)
}
