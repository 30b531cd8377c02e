package apply

// sizes say how much is sent to T before its answers are awaited. They also limit the memory that a transaction of
// any size needs.
type sizes struct {
	// batchOps and batchBytes limit the changes that are sent row by row.
	batchOps, batchBytes int
	// bulkFrom is the number of changes from which a call is worthwhile: T parses and plans the program for each
	// call, and one that meets a conflict takes several round trips to roll back.
	bulkFrom int
	// callBytes is the size from which a call is sent.
	callBytes int
	// partBytes limits the first part of a transaction.
	partBytes int
}

// sizesFor returns the sizes for a T that is near or far. A far one gets as much at once as it applies in the time
// of several round trips.
func sizesFor(far bool) sizes {
	if far {
		return sizes{batchOps: 64 << 10, batchBytes: 8 << 20, bulkFrom: 16 << 10, callBytes: maxPartBytes, partBytes: maxPartBytes}
	}
	return sizes{batchOps: 4000, batchBytes: 1 << 20, bulkFrom: 32, callBytes: 128 << 10, partBytes: minPartBytes}
}
