package rowsync

import (
	"fmt"
	"math/big"
	"strconv"
)

// sum is the checksum of a set of rows: their number, and the sums, modulo 2^64, of each row's hash or of two parts of its
// digest. It does not depend on the order of the rows, and the sums of parts add up. Unlike with XOR, two copies of a row do not
// cancel each other out.
type sum struct {
	rows   int64
	hi, lo uint64
}

func (s sum) add(o sum) sum { return sum{s.rows + o.rows, s.hi + o.hi, s.lo + o.lo} }

// alike reports whether all nodes have the same checksum.
func alike(sums []sum) bool {
	for _, s := range sums[1:] {
		if s != sums[0] {
			return false
		}
	}
	return true
}

// most returns the highest row count among the sums.
func most(sums []sum) (rows int64) {
	for _, s := range sums {
		rows = max(rows, s.rows)
	}
	return rows
}

// parseSum reads the three columns of a sum; without rows they are NULL.
func parseSum(rows, hi, lo []byte) (sum, error) {
	n, err := strconv.ParseInt(string(rows), 10, 64)
	if err != nil {
		return sum{}, fmt.Errorf("internal error: the number of rows in the server's answer is not a number; please report this as a bug: %w", err)
	}
	h, err := modulo(hi)
	if err != nil {
		return sum{}, err
	}
	l, err := modulo(lo)
	return sum{rows: n, hi: h, lo: l}, err
}

func modulo(text []byte) (uint64, error) {
	if text == nil {
		return 0, nil
	}
	v, ok := new(big.Int).SetString(string(text), 10)
	if !ok {
		return 0, fmt.Errorf("internal error: the checksum %q in the server's answer to Healer's query for comparing rows is not a number; please report this as a bug", text)
	}
	// Two's complement: And treats a negative number as infinitely long.
	return v.And(v, new(big.Int).SetUint64(1<<64-1)).Uint64(), nil
}
