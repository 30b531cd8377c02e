package roaming

import (
	"slices"

	"healer/chaos/history"
)

// trail decides where a client may write without becoming its own rival. It has the writes that may be the client's
// latest: the last acknowledged one, and then all that got no answer. It begins with a write 0, which leaves no rows.
type trail []Write

func (t trail) latest() Write { return t[len(t)-1] }

// after returns the trail after a further write.
func (t trail) after(w Write) trail {
	switch w.Outcome {
	case history.Committed:
		return trail{w}
	case history.Unknown:
		return append(t, w)
	default:
		return t
	}
}

// endsOn reports whether the node has acknowledged the latest write. It has then shown it, and is not asked again: an
// application relies on a row not going back.
func (t trail) endsOn(node string) bool { return len(t) == 1 && t[0].Node == node }

// settle drops the writes without an answer that were made on this node, and that it lacks. No other node can tell: it
// may still get them.
func (t trail) settle(node string, s State) trail {
	return slices.DeleteFunc(t, func(w Write) bool {
		return w.Outcome == history.Unknown && w.Node == node && !s.has(w)
	})
}

// shownBy reports whether a node shows the latest write. Without the ledger, a row that has yet to arrive would look
// like one that was deleted.
func (t trail) shownBy(s State) bool {
	w := t.latest()
	if w.Number > 0 && !s.has(w) {
		return false
	}
	return slices.Equal(s.Rows, w.Left)
}

// coveredBy reports whether a quorum lets the client move without looking. It does not if one of the writes was made on
// a node that still runs, because that may just be late.
func (t trail) coveredBy(failed []string) bool {
	if t[0].Number == 0 { // the client cannot know whether it has rows
		return false
	}
	return !slices.ContainsFunc(t, func(w Write) bool { return !slices.Contains(failed, w.Node) })
}
