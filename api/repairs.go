package api

import (
	"context"
	"net/http"
	"net/url"

	"healer/topology"
)

// RepairSource tells what an agent has saved for an undo.
type RepairSource interface {
	// Repairs returns the latest repairs or, with an id, only that one.
	Repairs(ctx context.Context, id string) Repairs
}

// Repairs is the body of GET /v1/repairs. The rows themselves are served by no route.
type Repairs struct {
	Cluster string `json:"cluster"`
	// Agent is the node whose agent answers.
	Agent string `json:"agent"`
	// DataDir is that agent's data directory on its host.
	DataDir string `json:"data_dir"`
	// Repairs are those whose rows this agent holds, newest first.
	Repairs []topology.Repair `json:"repairs"`
	// Held are the repairs of all agents that wait for approval.
	Held []topology.HeldRepair `json:"held,omitempty"`
	// Problem says what cannot be read; empty when all can.
	Problem string `json:"problem,omitempty"`
}

func repairs(from RepairSource) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		respond(w, http.StatusOK, from.Repairs(r.Context(), r.URL.Query().Get("id")))
	})
}

// FetchRepairs gets the latest repairs of the agent at addr, a host:port, or the one with an id. ctx
// should have a deadline.
func FetchRepairs(ctx context.Context, client *http.Client, addr, id string) (Repairs, error) {
	var out Repairs
	err := fetch(ctx, client, addr, "/v1/repairs?id="+url.QueryEscape(id), []int{http.StatusOK}, &out, func() bool { return out.Cluster != "" })
	return out, err
}

// assessRepairs: a held repair waits for an operator.
func assessRepairs(s Status) (out []Reason) {
	for _, h := range s.HeldRepairs {
		out = append(out, critical("repair_held/"+h.ID, "repair_held: %s: %s", h.Why, h.Remedy))
	}
	return out
}
