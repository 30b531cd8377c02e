// Package health has the health checks of a cluster, as one table of pure functions from Facts to Findings. An agent's status,
// and so the console, shows some of them; healer doctor shows nearly all.
//
// Three kinds of findings are produced elsewhere, so that the planner can import them: the prerequisites that the engine checks
// in an observation, planner.HistoryDiverged, and the suspicion that a promoted node has lost transactions. The table passes them
// on, so that a refusal, the status and the doctor all say the same. api.Assess summarises a status as one state.
//
// Package survey reads the facts that an observation lacks. Package flow watches links over time.
package health
