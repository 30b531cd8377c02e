// Package health has the checks of a cluster, as one table of pure functions from Facts to Findings. The
// status of an agent, and with it the console, shows some of them; healer doctor shows all.
//
// Three kinds of findings are made where the planner can import them, and the table passes them on, so
// that a refusal, the status and the doctor say the same: the prerequisites that the engine finds in an
// observation, planner.HistoryDiverged, and the doubt about a promoted node. api.Assess sums a status up
// into a state.
//
// Package survey reads the facts that an observation lacks. Package flow watches links over time.
package health
