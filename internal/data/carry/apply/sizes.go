package apply

// sizes limits how much is sent to the target before waiting for results. It also bounds the memory needed for a
// transaction of any size.
type sizes struct {
	// batchOps and batchBytes limit the changes that are sent row by row.
	batchOps, batchBytes int
	// bulkFrom is the number of changes from which a generated DO block (program.go) is worthwhile. The target parses and plans
	// the block for each call, and a call that hits a conflict takes several round trips to roll back.
	bulkFrom int
	// callBytes is the size from which a call is sent.
	callBytes int
	// partBytes limits the first of the pieces in which a large transaction is sent.
	partBytes int
}

// sizesFor returns the sizes for a nearby or a distant target. A distant one is sent as much at once as it can apply
// during several round trips.
func sizesFor(far bool) sizes {
	if far {
		return sizes{batchOps: 64 << 10, batchBytes: 8 << 20, bulkFrom: 16 << 10, callBytes: maxPartBytes, partBytes: maxPartBytes}
	}
	return sizes{batchOps: 4000, batchBytes: 1 << 20, bulkFrom: 32, callBytes: 128 << 10, partBytes: minPartBytes}
}
