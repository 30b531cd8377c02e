package sequences

import "math"

const (
	// margin is how many increments a sequence is advanced past the values in use. The lost server may have issued more values,
	// which no other node has received but which are known outside the database.
	margin = 1000
	// marginsLeft protects small ranges: the margin is added only if the rest of the range holds at least this many margins.
	marginsLeft = 50
)

// series describes the values that a sequence issues on one node: first and last are its bounds, start is its START, and step is
// the size of its increment. A series always ascends, because sequence.turn mirrors the values of a descending sequence.
type series struct {
	first, start, next, last int64
	step                     uint64
}

// distance returns to - from, which may not fit in an int64.
func distance(from, to int64) uint64 { return uint64(to) - uint64(from) } //nolint:gosec // wraps as intended

func add(from int64, d uint64) int64 { return int64(uint64(from) + d) } //nolint:gosec // wraps as intended

// class returns the residue class of a value. Two values have the same class if they differ by a multiple of the step.
func (s series) class(v int64) uint64 { return distance(math.MinInt64, v) % s.step }

// onto rounds v up to the residue class of the value like. It returns v unchanged if the result would be past the series' end.
func (s series) onto(v, like int64) int64 {
	if ahead := (s.class(like) + s.step - s.class(v)) % s.step; ahead <= distance(min(v, s.last), s.last) {
		return add(v, ahead)
	}
	return v
}

// meets reports whether the residue classes of two series may overlap, so that only their ranges can keep their values apart.
func (s series) meets(o series) bool { return s.step != o.step || s.class(s.next) == s.class(o.next) }

// apart reports whether residue classes or declared ranges prevent two series from issuing the same value.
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

// left returns how many increments remain in the series after a value.
func (s series) left(after int64) uint64 { return distance(min(after, s.last), s.last) / s.step }

// short reports whether so few values remain after the given one that no margin should be added.
func (s series) short(after int64) bool { return s.left(after) < margin*marginsLeft }

// beyond returns the value of the series that is margin increments past end, or the first one past end if the series is short.
// The result is never below s.next. It returns false if the series ends before that value.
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

// span is an inclusive range of values.
type span struct{ from, to int64 }

// widestGap returns the widest unused stretch within all, given the used spans in ascending order. found is false if the stretch
// is so narrow that Healer's own margins could have caused it.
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
