package replay

// xidSet is a set of transaction ids of one server, with one bit for each: a stream has
// millions of them, mostly consecutive.
type xidSet map[uint32]*[1 << 10]uint64

func (s xidSet) add(xid uint32) {
	page := s[xid>>16]
	if page == nil {
		page = new([1 << 10]uint64)
		s[xid>>16] = page
	}
	page[xid>>6&(1<<10-1)] |= 1 << (xid & 63)
}

func (s xidSet) has(xid uint32) bool {
	page := s[xid>>16]
	return page != nil && page[xid>>6&(1<<10-1)]&(1<<(xid&63)) != 0
}

// xidRange is an inclusive range of transaction ids. They include the epoch, so they keep growing across wraparounds.
type xidRange struct{ from, to int64 }

// absent returns the ids of a range that are not in the set.
func (s xidSet) absent(from, to int64) (out []xidRange) {
	for x := from; x <= to; {
		if x&63 == 0 && to-x >= 63 {
			if page := s[uint32(x)>>16]; page != nil && page[uint32(x)>>6&(1<<10-1)] == 1<<64-1 { //nolint:gosec // ids have 32 bits
				x += 64
				continue
			}
		}
		if s.has(uint32(x)) { //nolint:gosec // ids have 32 bits
			x++
			continue
		}
		if n := len(out); n > 0 && out[n-1].to == x-1 {
			out[n-1].to = x
		} else {
			out = append(out, xidRange{x, x})
		}
		x++
	}
	return out
}
