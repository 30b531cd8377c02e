package sequences

import "math"

const (
	// margin is how many steps a sequence is set beyond the values in use. The lost server may have given out
	// more, which nobody has received and which are known outside the database.
	margin = 1000
	// marginsLeft is how many margins must fit into the rest of a range for one to be spent.
	marginsLeft = 50
)

// series is the values that a sequence gives on one node. It always ascends: see sequence.turn.
type series struct {
	first, start, next, last int64
	step                     uint64
}

// distance is how far to lies beyond from, which may be more than an int64 holds.
func distance(from, to int64) uint64 { return uint64(to) - uint64(from) } //nolint:gosec // wraps as intended

func add(from int64, d uint64) int64 { return int64(uint64(from) + d) } //nolint:gosec // wraps as intended

// class is the residue class of a value.
func (s series) class(v int64) uint64 { return distance(math.MinInt64, v) % s.step }

// onto returns the first value from v on that is in the residue class of like; v if the series ends before.
func (s series) onto(v, like int64) int64 {
	if ahead := (s.class(like) + s.step - s.class(v)) % s.step; ahead <= distance(min(v, s.last), s.last) {
		return add(v, ahead)
	}
	return v
}

// meets reports whether both may give the same value, so that only their ranges keep them apart.
func (s series) meets(o series) bool { return s.step != o.step || s.class(s.next) == s.class(o.next) }

// apart reports whether their residue classes or declared ranges keep two series from giving the same value.
func (s series) apart(o series) bool {
	if s.next > o.next {
		s, o = o, s
	}
	common := s.step
	for rest := o.step; rest != 0; {
		common, rest = rest, common%rest
	}
	ranged := s.next < o.start && o.start <= o.next && s.start < o.start && distance(s.start, o.start)/s.step >= margin/2
	return distance(s.next, o.next)%common != 0 || s.last < o.next || ranged
}

// left is how many steps the series has after a value.
func (s series) left(after int64) uint64 { return distance(min(after, s.last), s.last) / s.step }

// short reports whether too little is left after a value to spend a margin.
func (s series) short(after int64) bool { return s.left(after) < margin*marginsLeft }

// beyond returns the value of the series that is the margin past end, or just past it if the series is short, but
// never one before next; false if the series ends too soon.
func (s series) beyond(end int64) (int64, bool) {
	if end >= s.last {
		return 0, false
	}
	ahead := s.step - (s.class(end)+s.step-s.class(s.next))%s.step
	room := distance(end, s.last)
	if !s.short(end) {
		ahead += (margin - 1) * s.step
	}
	if ahead > room {
		return 0, false
	}
	return max(s.next, add(end, ahead)), true
}

// span is the values from one to another, both included.
type span struct{ from, to int64 }

// widestGap returns the widest stretch within all that has none of the used spans, which are in order; false if
// margins could have left it.
func (s series) widestGap(all span, used []span) (gap span, found bool) {
	at := all.from
	for _, u := range append(used[:len(used):len(used)], span{all.to, all.to}) {
		if distance(at, u.from) > distance(gap.from, gap.to) {
			gap = span{at, u.from}
		}
		at = u.to
	}
	return gap, distance(gap.from, gap.to)/s.step > 2*margin
}
