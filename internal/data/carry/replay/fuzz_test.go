package replay

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"testing"

	"healer/internal/data/carry/apply"
	"healer/internal/data/server/wal"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/sql/schema"
	"healer/topology"
)

// recorded is a real stream: PostgreSQL 18's messages for the gap of TestEveryChange,
// each after its length. RECORD_STREAM=1 records it again.
const recorded = "testdata/every.stream.gz"

func readRecorded(tb testing.TB) [][]byte {
	tb.Helper()
	f, err := os.Open(recorded)
	if err != nil {
		tb.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	z, err := gzip.NewReader(f)
	if err != nil {
		tb.Fatal(err)
	}
	all, err := io.ReadAll(z)
	if err != nil {
		tb.Fatal(err)
	}
	out := split(all)
	if len(out) < 100 {
		tb.Fatalf("%s has %d messages", recorded, len(out))
	}
	return out
}

// split divides a stream into messages; an invalid length ends it.
func split(b []byte) [][]byte {
	var out [][]byte
	for len(b) >= 4 {
		n := binary.BigEndian.Uint32(b)
		b = b[4:]
		if uint64(n) > uint64(len(b)) {
			break
		}
		out = append(out, b[:n:n])
		b = b[n:]
	}
	return out
}

func join(messages [][]byte) []byte {
	var b []byte
	for _, m := range messages {
		b = binary.BigEndian.AppendUint32(b, uint32(len(m)))
		b = append(b, m...)
	}
	return b
}

// record stores the gap in the source's log for the fuzzer.
func (l *lab) record() {
	l.Helper()
	raw, err := localpg.Column[[]byte](l.Context(), l.Mesh.Node("n2"), `
		select data from pg_logical_slot_peek_binary_changes('`+recoverySlot+`', null, null,
			'proto_version', '1', 'publication_names', 'mesh', 'origin', 'any')`)
	l.Must(err)
	var b bytes.Buffer
	z := gzip.NewWriter(&b)
	_, err = z.Write(join(raw))
	l.Must(err)
	l.Must(z.Close())
	l.Must(os.WriteFile(recorded, b.Bytes(), 0o600))
}

// played is a source that reads a stream of bytes with the real decoder.
type played struct {
	messages [][]byte
	dec      wal.Decoder
}

func (p *played) Next(context.Context) (wal.Message, error) {
	if len(p.messages) == 0 {
		return wal.Message{}, io.EOF
	}
	b := p.messages[0]
	p.messages = p.messages[1:]
	return p.dec.Decode(b)
}
func (p *played) Malformed(err error) error { return err }

// builder is a target that builds each change's statement and parameters, as the applier
// does.
type builder struct{ changes, values int }

func (b *builder) Start(topology.LSN, int64, int) {}

func (b *builder) Change(_ context.Context, c *apply.Change) error {
	b.changes++
	c.Shape(nil)
	for _, p := range c.Build(apply.Rule{LostOrigins: []uint32{1}, TieWinners: []uint32{2}}).Params {
		row := c.New
		if p.Old {
			row = c.Old
		}
		b.values += len(row[p.At].Text)
	}
	return nil
}
func (b *builder) Finish(context.Context) error { return nil }
func (b *builder) Drain(context.Context) error  { return nil }

// FuzzDecode decodes any bytes: it must return, not panic, and not allocate by the
// lengths in a message.
func FuzzDecode(f *testing.F) {
	f.Add([]byte{})
	f.Add([]byte("I\x00\x00\x00\x01N\xff\xff"))
	f.Add([]byte("I\x00\x00\x00\x01N\x00\x01t\xff\xff\xff\xff"))
	f.Add([]byte("T\xff\xff\xff\xff\x00"))
	f.Add([]byte("U\x00\x00\x00\x01K\x00\x01nN\x00\x01u"))
	f.Add([]byte("R\x00\x00\x00\x01\x00t\x00d\x00\x01\x01a\x00\x00\x00\x00\x17\xff\xff\xff\xff"))
	for _, m := range readRecorded(f) {
		f.Add(m)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		d := &wal.Decoder{}
		for range 2 { // the second time with used buffers
			m, err := d.Decode(b)
			if err == nil && (len(m.Old) > len(b) || len(m.New) > len(b) || len(m.RelIDs) > len(b)) {
				t.Fatalf("%d bytes became %d + %d values and %d tables", len(b), len(m.Old), len(m.New), len(m.RelIDs))
			}
		}
	})
}

// FuzzReplay tests the whole reading path: decoder, filter, binding, touched keys,
// statements. It must return, not panic, and produce no more than the stream has.
func FuzzReplay(f *testing.F) {
	messages := readRecorded(f)
	f.Add(join(messages))
	// Single transactions are short enough for useful mutations: each with the tables
	// that were described so far.
	var described, tx [][]byte
	for _, m := range messages {
		tx = append(tx, m)
		if wal.MsgKind(m[0]) == wal.MsgRelation {
			described = append(described, m)
		}
		if wal.MsgKind(m[0]) == wal.MsgCommit {
			f.Add(join(append(append([][]byte{}, described...), tx...)))
			tx = nil
		}
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		r, to, err := play(t.Context(), split(b))
		var fault *topology.Fault
		if errors.As(err, &fault) && fault.Code == "" {
			t.Fatalf("a fault without a code: %v", err)
		}
		// A key is built from a row's values, at most once for the old row and once for
		// the new.
		if to.changes > len(b) || to.values > 8*len(b) || r.touched.Len() > 2*len(b) {
			t.Fatalf("%d bytes became %d changes with %d bytes and %d keys", len(b), to.changes, to.values, r.touched.Len())
		}
	})
}

// play replays a stream into a T with the tables that the stream describes.
func play(ctx context.Context, messages [][]byte) (*replay, *builder, error) {
	known := map[topology.TableName]*wal.Relation{}
	gap := Gap{Origin: "n1", Source: "n2", Watermark: 1 << 62}
	for _, m := range messages {
		switch d, err := new(wal.Decoder).Decode(m); {
		case err != nil:
		case d.Kind == wal.MsgOrigin:
			gap.SourceOrigin = d.Origin
		case d.Kind == wal.MsgRelation:
			known[d.Rel.Table] = d.Rel
			gap.Tables = append(gap.Tables, d.Rel.Table)
		}
	}
	to := &builder{}
	r := newReplay(gap, "n3", 0, to, func(_ context.Context, name topology.TableName) (*schema.Table, error) {
		return tableOf(name, known[name]), nil
	})
	r.committed = func(context.Context, int64, int) (bool, error) { return false, nil }
	return r, to, r.run(ctx, wal.NewReader(&played{messages: messages}))
}

// tableOf returns a table with the columns and the key of a relation.
func tableOf(name topology.TableName, rel *wal.Relation) *schema.Table {
	tab := &schema.Table{Name: name, HasReplicaIdentity: true}
	var key []schema.KeyColumn
	for _, c := range rel.Columns {
		tab.Columns = append(tab.Columns, schema.Column{Name: c.Name, Type: "text", EqualityOperator: "="})
		if c.Key && rel.Identity != wal.IdentityFull {
			key = append(key, schema.KeyColumn{Name: c.Name, Type: "text", EqualityOperator: "="})
		}
	}
	if key != nil {
		tab.Keys = []schema.UniqueIndex{{Columns: key}}
	}
	return tab
}

// TestRecordedStreamIsCarriedWhole replays what the fuzzer starts from.
func TestRecordedStreamIsCarriedWhole(t *testing.T) {
	if os.Getenv("RECORD_STREAM") != "" {
		major := pgtest.Major(t)
		l := newLabWith(t, localpg.Options{
			Nodes: 3, Links: true, Schema: everySchema(major), Conf: map[string]string{"max_prepared_transactions": "5"},
		}, nil, everySeed()...)
		for _, sql := range everyGap(major) {
			l.Exec("n1", sql)
		}
		l.lose()
		l.record()
	}
	kinds := map[wal.MsgKind]int{}
	for _, b := range readRecorded(t) {
		m, err := new(wal.Decoder).Decode(b)
		if err != nil {
			t.Fatalf("%x: %v", b, err)
		}
		kinds[m.Kind]++
	}
	for _, k := range []wal.MsgKind{wal.MsgBegin, wal.MsgOrigin, wal.MsgCommit, wal.MsgRelation, wal.MsgType, wal.MsgInsert, wal.MsgUpdate, wal.MsgDelete, wal.MsgTruncate} {
		if kinds[k] == 0 {
			t.Errorf("the recorded stream has no message %q", k)
		}
	}
	r, to, err := play(t.Context(), readRecorded(t))
	if err != nil {
		t.Fatal(err)
	}
	if want := kinds[wal.MsgInsert] + kinds[wal.MsgUpdate] + kinds[wal.MsgDelete] + kinds[wal.MsgTruncate]; to.changes < want || r.touched.Len() == 0 {
		t.Errorf("%d changes and %d keys of %d messages", to.changes, r.touched.Len(), want)
	}
}

func (b *builder) Record(context.Context, wal.Tuple) error { return nil }

func (b *builder) KeepOrder(context.Context, wal.After, bool) error { return nil }

func (b *builder) Subscribed(context.Context, topology.TableName) (bool, error) { return false, nil }

func (b *builder) Run(context.Context, apply.Queued) error { return nil }
