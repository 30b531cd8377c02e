package api

import "time"

// Hook has the results of a hook on the answering agent since its start. Each event is
// handled by one of the agents.
type Hook struct {
	// Name is the hook's position in the file with its pattern, such as 1:recovery.*.
	Name string `json:"name"`
	// Done counts events, Failed tries that failed, GivenUp events whose last try has
	// failed. Running counts tries in progress.
	Done    int `json:"done"`
	Failed  int `json:"failed"`
	GivenUp int `json:"given_up"`
	Running int `json:"running"`
	// Problem is why the latest try failed; empty when it did not.
	Problem string `json:"problem,omitempty"`
	// Told is the last message that any agent has sent to the hook's service.
	Told Told `json:"told,omitzero"`
}

// Told is what a service knows of the cluster.
type Told struct {
	// State is that of the open incident, or healthy if there is none.
	State State `json:"state"`
	// Since is when the incident began, At when the message was sent.
	Since time.Time `json:"since,omitzero"`
	At    time.Time `json:"at"`
	// Alerts are the open parts of the incident, oldest first.
	Alerts *[]Alert `json:"alerts,omitempty"` // a pointer, so that programs can still compare Told and Hook with ==
}

// Alert is the causes that one message has told for the first time. It is open until they are all over.
type Alert struct {
	// Name tells it from the others at the service. It is empty for the one that began the incident.
	Name  string    `json:"name,omitempty"`
	State State     `json:"state"`
	Since time.Time `json:"since"`
	// Causes are opaque.
	Causes []string `json:"causes,omitempty"`
}

func collectHooks(s Status, set func(string, float64, ...string)) {
	for _, h := range s.Hooks {
		set("hook_runs_total", float64(h.Done), h.Name, "done")
		set("hook_runs_total", float64(h.Failed), h.Name, "failed")
		set("hook_events_given_up_total", float64(h.GivenUp), h.Name)
		set("hook_running", float64(h.Running), h.Name)
	}
}
