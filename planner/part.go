package planner

import (
	"slices"
	"strings"
)

// fits refuses a requested source or target that is not a survivor, and a source that has less of the lost node's transactions
// than another survivor. That source may still catch up until the survivors' subscriptions to the lost node are disabled.
func (o Part) fits(p Plan, all []survivor) *Refusal {
	var ahead, names []string
	for _, s := range all {
		names = append(names, s.Name)
		if s.sub.Progress == p.Watermark {
			ahead = append(ahead, s.Name)
		}
	}
	for _, name := range []string{o.Source, o.Target} {
		if name != "" && !slices.Contains(names, name) {
			return refuse(NotASurvivor, name, "name one of "+strings.Join(names, ", "),
				"%s is not part of the recovery of %s: it has failed too, or does not subscribe to that node", name, p.Node)
		}
	}
	if o.Source == "" || slices.Contains(ahead, o.Source) {
		return nil
	}
	s := all[slices.Index(names, o.Source)]
	return refuse(SourceBehind, s.Name, "choose a source that has all the transactions: "+strings.Join(ahead, ", "),
		"%s cannot be the source: it has applied the transactions from %s only up to LSN %s, but another node has reached %s",
		s.Name, p.Node, s.sub.Progress, p.Watermark).wait(!p.Fenced)
}

// targets returns the laggards to heal. The other laggards have their subscriptions disabled too, but are not compared, because
// they still lack their gap.
func (o Part) targets(p Plan, laggards []survivor) (Plan, []survivor) {
	if o.Target == "" {
		return p, laggards
	}
	var heal []survivor
	for _, s := range laggards {
		if s.Name == o.Target {
			heal = append(heal, s)
			continue
		}
		p.Left = append(p.Left, s.Name)
	}
	p.Survivors = slices.DeleteFunc(slices.Clone(p.Survivors), func(n string) bool { return slices.Contains(p.Left, n) })
	return p, heal
}

// sources returns the survivors that may serve as the source. If the requested source has a gap of its own from an earlier
// recovery, any survivor may serve for that gap.
func (o Part) sources(ranked []survivor, target survivor) []survivor {
	if o.Source == "" || o.Source == target.Name {
		return ranked
	}
	return slices.DeleteFunc(slices.Clone(ranked), func(s survivor) bool { return s.Name != o.Source })
}
