package report

import (
	"fmt"
	"maps"
	"slices"
	"sort"
	"strings"
	"time"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"healer/chaos/check"
)

// lags has how many transactions of one node another one lacked, over time.
type lags struct {
	length time.Duration
	points map[string][]lagPoint
	most   int64
}

type lagPoint struct {
	at     time.Duration
	behind int64
}

// lagOf compares each sample with the highest numbers in any earlier one.
func lagOf(r check.Run) *lags {
	l := &lags{length: r.Length, points: map[string][]lagPoint{}, most: 1}
	samples := slices.Clone(r.Samples)
	sort.SliceStable(samples, func(i, j int) bool { return samples[i].At < samples[j].At })
	most := map[string]int64{}
	for _, s := range samples {
		behind := map[string]int64{}
		for client, seen := range s.Seen {
			most[client] = max(most[client], seen)
		}
		for client, known := range most {
			if from, _, _ := strings.Cut(client, "/"); from != s.Node {
				behind[from] += known - s.Seen[client]
			}
		}
		for from, n := range behind {
			name := from + " > " + s.Node
			l.points[name] = append(l.points[name], lagPoint{s.At, n})
			l.most = max(l.most, n)
		}
	}
	return l
}

// svg draws a strip for each pair, all with the same scale.
func (l *lags) svg() g.Node {
	const strip = 34.0
	height := strip*float64(len(l.points)) + lane
	parts := g.Group{axis(l.length, height)}
	for i, name := range slices.Sorted(maps.Keys(l.points)) {
		base := strip*float64(i) + strip - 4
		var path []string
		highest := int64(0)
		for _, p := range l.points[name] {
			path = append(path, fmt.Sprintf("%.1f %.1f", place(p.at, l.length), base-(strip-8)*float64(p.behind)/float64(l.most)))
			highest = max(highest, p.behind)
		}
		parts = append(parts, label(0, base-8, fmt.Sprintf("%s, at most %d", name, highest)),
			g.El("path", g.Attr("d", "M"+strings.Join(path, "L")), g.Attr("fill", "none"), g.Attr("stroke", "var(--done)"), h.Style("stroke-width:1.5")))
	}
	return picture("Lag of each pair over time", height, parts)
}
