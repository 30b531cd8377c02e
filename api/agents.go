package api

import "slices"

// assessAgents: the mesh works, but the next recovery may not. A finding that is Blocking concerns clients now.
func assessAgents(s Status) (out []Reason) {
	for _, f := range s.AgentFindings {
		out = append(out, degraded(f.Code+"/"+s.Agent, "%s (%s): %s", f.Detail, f.Code, f.Remedy).criticalIf(f.Blocking))
	}
	return out
}

// WithFindingsOf returns s with what only another agent may know: its AgentFindings, and its reasons that concern rows and
// links. Its other reasons count only if s has none, because one that is cut off finds fault with all nodes.
func (s Status) WithFindingsOf(other Status) Status {
	s = s.withConflictsOf(other)
	if other.Agent == s.Agent {
		return s
	}
	s.AgentFindings = slices.Concat(s.AgentFindings, other.AgentFindings)
	texts := map[State][]string{}
	for _, r := range explain(other, assessLinks, assessHarm, assessRows, assessAgents) {
		texts[r.State] = append(texts[r.State], r.Text)
	}
	s = s.worsened(Critical, texts[Critical]).worsened(Degraded, texts[Degraded])
	if s.State == Healthy && other.State != Unknown {
		var reasons []string
		for _, why := range other.Reasons {
			reasons = append(reasons, why+" (reported by the agent of "+other.Agent+")")
		}
		s = s.worsened(other.State, reasons)
	}
	return s
}

// worsened returns s with the reasons that it lacks. Critical ones come first.
func (s Status) worsened(state State, reasons []string) Status {
	reasons = slices.DeleteFunc(slices.Clone(reasons), func(why string) bool { return slices.Contains(s.Reasons, why) })
	switch {
	case len(reasons) == 0:
	case state == Critical && s.State != Critical:
		s.State, s.Reasons = Critical, slices.Concat(reasons, s.Reasons)
	case s.State == Healthy:
		s.State, s.Reasons = state, reasons
	default:
		s.Reasons = slices.Concat(s.Reasons, reasons)
	}
	return s
}
