// Package plot draws the figures of the benchmarks as SVG files: lines, bars and
// histograms, on linear or logarithmic axes.
//
// The same figures give the same bytes. The file is self-contained (no font, script or
// style from elsewhere), and readable on light and on dark pages and by colour-blind
// people.
package plot
