package apply

import (
	"bytes"
	"hash/maphash"
	"strconv"

	"healer/internal/data/server/wal"
	"healer/topology"
)

// entry is one change in a batch. Its message is kept in batch.raw, so that it can be applied again row by row.
type entry struct {
	shape    *shape
	from, to int
}

// commit is a complete transaction of a batch.
type commit struct {
	lsn topology.LSN
	at  int64
	// same is its position among consecutive transactions with the same commit timestamp; see progress.go.
	same int
	// end is the number of entries, and copied the number of COPYs, in the batch up to the end of this transaction.
	end, copied int
}

// batch is what one call to the target applies: either several whole transactions, or part of a large one.
type batch struct {
	entries []entry
	raw     []byte
	commits []commit
	program program
	// The elements of the arrays that the generated DO block reads: for each step its code, the index of its values, the number
	// of its changes, and the LSN and time of the transaction.
	codes, starts, counts, lsns, ats elements
	steps                            int
	// columns holds the values of single-row steps, one array for each column position, and single is their total size. values
	// holds all other values, concatenated.
	columns []elements
	single  int
	values  []byte
	count   int
	// copying is set when the batch uses COPY; the rows are then in copies.
	copying bool
	copied  []copied
	copies  []byte
	// tx is the transaction that is being collected.
	tx runs
}

// elements is the text of an array with one element per step. Steps that set none get NULL.
type elements struct {
	text  []byte
	count int
}

// put sets the element of a step; steps are numbered from 1.
func (e *elements) put(step int, value []byte) {
	for ; e.count < step-1; e.count++ {
		e.text = append(e.text, "NULL,"...)
	}
	e.text = append(append(e.text, value...), ',')
	e.count++
}

func (e *elements) putInt(step int, n int64) {
	var text [20]byte
	e.put(step, strconv.AppendInt(text[:0], n, 10))
}

func (e *elements) reset() { *e = elements{text: e.text[:0]} }

// array may end before the last step, because unnest adds NULLs to the shorter arrays.
func (e *elements) array() []byte { return array(bytes.TrimSuffix(e.text, []byte(","))) }

func newBatch() *batch { return &batch{tx: runs{seed: maphash.MakeSeed()}} }

func (b *batch) reset() {
	b.entries, b.raw, b.commits = b.entries[:0], b.raw[:0], b.commits[:0]
	b.program = program{}
	for _, e := range []*elements{&b.codes, &b.starts, &b.counts, &b.lsns, &b.ats} {
		e.reset()
	}
	b.values, b.count, b.steps = b.values[:0], 0, 0
	b.copying, b.copied, b.copies = false, b.copied[:0], b.copies[:0]
	for i := range b.columns {
		b.columns[i].reset()
	}
	b.single = 0
	b.tx.reset()
}

// size is roughly the size of the batch in bytes when it is sent.
func (b *batch) size() int { return len(b.values) + len(b.copies) + b.single + b.tx.bytes + 32*b.steps }

// done is the number of entries in whole transactions.
func (b *batch) done() int {
	if len(b.commits) == 0 {
		return 0
	}
	return b.commits[len(b.commits)-1].end
}

// open is the number of entries of the transaction that is being collected.
func (b *batch) open() int { return len(b.entries) - b.done() }

// add appends a row change of the shape s to the batch's current transaction.
func (b *batch) add(c *Change, s *shape) {
	from := len(b.raw)
	b.raw = append(b.raw, c.Raw...)
	b.entries = append(b.entries, entry{shape: s, from: from, to: len(b.raw)})
	b.tx.add(c, s)
}

// message returns the raw logical replication message of one change in the batch.
func (b *batch) message(e entry) []byte { return b.raw[e.from:e.to] }

// end completes a transaction. Either all transactions of a batch use COPY, or none does.
func (b *batch) end(c commit) {
	b.close(c, true)
	c.end = len(b.entries)
	c.copied = len(b.copied)
	b.commits = append(b.commits, c)
}

// endPart completes one of the pieces in which a large transaction is sent.
func (b *batch) endPart(c commit) { b.close(c, false) }

// close turns the transaction's runs (groups of similar changes) into COPYs, or into steps of the generated DO block.
func (b *batch) close(c commit, commits bool) {
	b.copying = b.tx.copies()
	if b.copying {
		b.copyRuns()
		return
	}
	for i := range b.tx.runs {
		b.step(&b.tx.runs[i], c, commits && i == len(b.tx.runs)-1)
	}
	b.tx.reset()
}

func (b *batch) step(r *run, c commit, commits bool) {
	a := arm{shape: r.shape, many: r.count > 1, commits: commits}
	b.steps++
	b.codes.putInt(b.steps, int64(b.program.code(a)))
	b.ats.putInt(b.steps, c.at)
	if commits {
		var text [17]byte
		b.lsns.put(b.steps, appendLSN(text[:0], c.lsn))
	}
	if a.inline() {
		for len(b.columns) < len(r.ends) {
			b.columns = append(b.columns, elements{})
		}
		start := 0
		for i, end := range r.ends {
			b.columns[i].put(b.steps, r.values[start:end])
			start = end + 1
		}
		b.single += len(r.values)
		return
	}
	b.starts.putInt(b.steps, int64(b.count+1))
	b.counts.putInt(b.steps, int64(r.count))
	if b.count > 0 {
		b.values = append(b.values, ',')
	}
	b.values = append(b.values, r.values...)
	b.count += r.count * len(r.shape.params)
}

func appendLSN(b []byte, lsn topology.LSN) []byte {
	b = strconv.AppendUint(b, uint64(lsn)>>32, 16)
	b = append(b, '/')
	return strconv.AppendUint(b, uint64(lsn)&0xffffffff, 16)
}

// params returns the parameters of the program's loadSQL.
func (b *batch) params() [][]byte {
	out := make([][]byte, 0, 6+len(b.columns))
	out = append(out, b.codes.array(), b.starts.array(), b.counts.array(), b.lsns.array(), b.ats.array(), array(b.values))
	for i := range b.program.columns() {
		out = append(out, b.columns[i].array())
	}
	return out
}

func array(elements []byte) []byte {
	b := make([]byte, 0, len(elements)+2)
	return append(append(append(b, '{'), elements...), '}')
}

// split moves the transaction that is being collected to another, empty batch.
func (b *batch) split(to *batch) {
	first := b.done()
	for _, e := range b.entries[first:] {
		from := len(to.raw)
		to.raw = append(to.raw, b.message(e)...)
		to.entries = append(to.entries, entry{shape: e.shape, from: from, to: len(to.raw)})
	}
	b.entries = b.entries[:first]
	b.tx, to.tx = to.tx, b.tx
}

// AppendElement appends an element to the text of an array.
func AppendElement(b []byte, d wal.Datum) []byte {
	if d.Kind != wal.DatumText {
		return append(b, "NULL"...)
	}
	b = append(b, '"')
	text := d.Text
	for {
		i := special(text)
		if i < 0 {
			break
		}
		b = append(b, text[:i]...)
		b = append(b, '\\', text[i])
		text = text[i+1:]
	}
	b = append(b, text...)
	return append(b, '"')
}

// special returns the index of the first byte that must be escaped in an array element, or -1.
func special(text []byte) int {
	if len(text) > 32 {
		quote := bytes.IndexByte(text, '"')
		if quote >= 0 {
			text = text[:quote]
		}
		if slash := bytes.IndexByte(text, '\\'); slash >= 0 {
			return slash
		}
		return quote
	}
	for i, c := range text {
		if c == '"' || c == '\\' {
			return i
		}
	}
	return -1
}
