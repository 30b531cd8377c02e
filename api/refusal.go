package api

import "healer/topology"

// IsQuestion reports whether the refusal asks the operator to choose which rows to keep.
func (r Refusal) IsQuestion() bool {
	return r.Reason == "duplicate_undecided" || r.Reason == "choice_needed"
}

// label says what the refusal means to an operator. Questions, approvals and duplicates that are being resolved are
// reported as refusals too, although nothing was refused.
func (r Refusal) label() string {
	switch {
	case r.IsQuestion():
		return "needs your decision"
	case r.Reason == "mode_advise":
		return "needs your approval"
	case r.Reason == string(topology.CauseDuplicateKey) && r.Wait:
		return "in progress"
	}
	return "refused"
}
