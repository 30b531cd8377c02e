package plot

import (
	"cmp"
	"math"
	"slices"
)

// Chart is a chart that can be drawn on a sheet: Lines, Bars or Histogram.
type Chart interface {
	// frame returns the axes and the shapes inside.
	frame() frame
}

// Axis is one side of a chart. The zero Axis is linear, unnamed, and spans the
// figures. A linear axis that shows amounts begins at zero.
type Axis struct {
	// Label says what the figures are, and their unit.
	Label string
	// Log makes the axis logarithmic, to the base of ten; figures that are not
	// positive are left out.
	Log bool
	// Ticks are the places of the marks; nil chooses round ones.
	Ticks []float64
}

// Point is one figure of a line.
type Point struct{ X, Y float64 }

// Line is a named series of points, in the order in which they are joined.
type Line struct {
	Name   string
	Points []Point
	// Dashed marks a line of a different kind: a claim, a limit, a baseline.
	Dashed bool
}

// Lines is a chart of lines with a mark at each point.
type Lines struct {
	Title string
	X, Y  Axis
	Lines []Line
	// Marks is false for lines of so many points that marks would hide them,
	// such as distributions.
	Marks bool
}

// Bar is a named series of bars, one value for each group of the chart. A NaN
// leaves its place empty.
type Bar struct {
	Name   string
	Values []float64
	// High, if given, has one value for each bar, up to which a thin line is drawn: a
	// 99th percentile above a median, say.
	High []float64
}

// Bars is a chart of groups of bars.
type Bars struct {
	Title string
	Y     Axis
	// Groups are the names below the bars.
	Groups []string
	Bars   []Bar
}

// Histogram is a chart of how often values fall into each of a number of equal
// bins.
type Histogram struct {
	Title string
	X     Axis
	// Y is named "count" unless it has a label.
	Y      Axis
	Values []float64
	// Bins is how many there are; 0 means 20. On a logarithmic axis they are
	// equal in the logarithm.
	Bins int
}

// SVG draws one chart as a file.
func SVG(c Chart) []byte { return Sheet(1, c) }

// Sheet draws charts side by side in so many columns, row by row, as one file.
func Sheet(columns int, charts ...Chart) []byte {
	columns = max(1, min(columns, len(charts)))
	rows := (len(charts) + columns - 1) / columns
	var w writer
	w.open(float64(columns)*width, float64(rows)*height)
	for i, c := range charts {
		w.at(float64(i%columns)*width, float64(i/columns)*height)
		w.frame(c.frame())
		w.end()
	}
	return w.close()
}

// Percentile returns the smallest of the values that so many percent of them do not exceed; zero if there are none.
func Percentile[T cmp.Ordered](values []T, percent float64) (value T) {
	if len(values) == 0 {
		return value
	}
	sorted := slices.Sorted(slices.Values(values))
	rank := int(math.Ceil(percent * float64(len(sorted)) / 100))
	return sorted[max(rank, 1)-1]
}
