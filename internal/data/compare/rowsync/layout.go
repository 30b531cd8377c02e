package rowsync

// layout is how a table is read: the number of its buckets, and about how many rows a statement
// reads.
type layout struct {
	buckets buckets
	chunk   int64
}

const (
	// bucketRows is about how many rows a bucket has. If one of them differs, all are read again.
	bucketRows = 64
	minBuckets = 16
	maxBuckets = 1 << 18
	// wideBuckets is the number of buckets in the first bucketed pass. Summing into more buckets is slower.
	wideBuckets = 1 << 10
	// A statement reads at most chunkBlocks blocks, and about chunkBytes bytes at most. Chunks are large because each
	// statement returns all buckets: a small one would return as much as it reads.
	chunkBlocks = 256
	chunkBytes  = 512 << 20
	// gentleBlocks replaces chunkBlocks if there is a pause between statements.
	gentleBlocks = 4
)

// layoutFor returns the layout for a table of that size.
func layoutFor(o Options, rows, bytes int64) layout {
	block := int64(o.BlockRows)
	l := layout{buckets: minBuckets, chunk: chunkBlocks * block}
	if bytes > 0 {
		l.chunk = min(l.chunk, int64(float64(rows)*chunkBytes/float64(bytes)))
	}
	// At least one statement for each reader.
	l.chunk = min(l.chunk, rows/int64(o.Concurrency)+1)
	if o.Pause > 0 {
		l.chunk = min(l.chunk, gentleBlocks*block)
	}
	l.chunk = max(l.chunk, block)
	for l.buckets < maxBuckets && int64(l.buckets)*bucketRows < rows && int64(l.buckets) < l.chunk/4 {
		l.buckets *= 2
	}
	return l
}
