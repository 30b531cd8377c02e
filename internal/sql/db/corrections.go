package db

import (
	"healer/internal/sql/keyset"
	"healer/topology"
)

// SumsLock names the advisory lock under which delta-apply columns are corrected.
const SumsLock = "sums\x00"

// The origin LSN of such a correction has the commit times of the transactions that it makes up for: the first in
// milliseconds since 2000, and in the low spanBits the seconds until the last.
const (
	spanBits            = 22
	longestSpan         = 1<<spanBits - 1
	millisecond, second = 1_000, 1_000_000
)

// Correcting returns the origin LSN of a correction. The span is rounded outwards.
func Correcting(span keyset.Span) topology.LSN {
	first := max(span.First/millisecond, 1)
	seconds := min(max(span.Last-first*millisecond+second-1, 0)/second, longestSpan)
	return topology.LSN(first)<<spanBits | topology.LSN(seconds)
}

// Corrected returns the span in a repair's origin LSN, if the repair is a correction.
func Corrected(lsn topology.LSN) (_ keyset.Span, is bool) {
	first := int64(lsn>>spanBits) * millisecond
	return keyset.Span{First: first, Last: first + int64(lsn&longestSpan)*second}, first > 0
}
