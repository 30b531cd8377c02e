package drift

import "time"

// series tells from the hashes of a schema whether a deployment is running one migration after another.
type series struct {
	sign string
	// first and last are when the series' first and last new hash were seen.
	first, last time.Time
	// ongoing is set from the second new hash, or the first of a known deployment, until one has lasted for a poll, or the
	// series has taken too long.
	ongoing bool
}

// next takes in a hash. Polls are every apart, and a series counts as ongoing for at most limit.
func (s series) next(sign string, deploying bool, now time.Time, every, limit time.Duration) series {
	if s.sign != sign {
		if now.Sub(s.last) > every+longestPause {
			s.first = now
		}
		s.last = now
	}
	s.sign = sign
	s.ongoing = (deploying || s.last.After(s.first)) && now.Sub(s.last) < every && now.Sub(s.first) < limit
	return s
}
