package wal

import (
	"encoding/binary"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pglogrepl"
	"pgregory.net/rapid"

	"healer/internal/sql/keyset"
	"healer/topology"
)

// The encoders below write the same format as PostgreSQL, without code of the decoder.

func encodeTuple(b []byte, row Tuple) []byte {
	b = binary.BigEndian.AppendUint16(b, uint16(len(row)))
	for _, d := range row {
		b = append(b, byte(d.Kind))
		if d.Kind == DatumText {
			b = binary.BigEndian.AppendUint32(b, uint32(len(d.Text)))
			b = append(b, d.Text...)
		}
	}
	return b
}

func drawTuple(t *rapid.T, label string) Tuple {
	return rapid.SliceOfN(rapid.Custom(func(t *rapid.T) Datum {
		d := Datum{Kind: rapid.SampledFrom([]DatumKind{DatumNull, DatumUnchanged, DatumText}).Draw(t, "kind")}
		if d.Kind == DatumText {
			d.Text = rapid.SliceOfN(rapid.Byte(), 0, 20).Draw(t, "text")
		}
		return d
	}), 1, 6).Draw(t, label)
}

func drawMessage(t *rapid.T) []byte {
	id := rapid.Uint32().Draw(t, "id")
	switch kind := rapid.SampledFrom([]byte("BCOIUDRT")).Draw(t, "kind"); kind {
	case 'I':
		return encodeTuple(append(binary.BigEndian.AppendUint32([]byte{kind}, id), 'N'), drawTuple(t, "new"))
	case 'U':
		b := binary.BigEndian.AppendUint32([]byte{kind}, id)
		if old := rapid.SampledFrom([]byte{0, 'K', 'O'}).Draw(t, "old"); old != 0 {
			b = encodeTuple(append(b, old), drawTuple(t, "old row"))
		}
		return encodeTuple(append(b, 'N'), drawTuple(t, "new"))
	case 'D':
		old := rapid.SampledFrom([]byte("KO")).Draw(t, "old")
		return encodeTuple(append(binary.BigEndian.AppendUint32([]byte{kind}, id), old), drawTuple(t, "old row"))
	case 'R':
		b := binary.BigEndian.AppendUint32([]byte{kind}, id)
		b = append(b, "sch\x00tab\x00d"...)
		n := rapid.IntRange(0, 4).Draw(t, "columns")
		b = binary.BigEndian.AppendUint16(b, uint16(n))
		for range n {
			b = append(b, rapid.SampledFrom([]byte{0, 1}).Draw(t, "flags"))
			b = append(b, rapid.StringMatching(`[a-z]{1,5}`).Draw(t, "column")+"\x00"...)
			b = binary.BigEndian.AppendUint64(b, rapid.Uint64().Draw(t, "type"))
		}
		return b
	case 'T':
		ids := rapid.SliceOfN(rapid.Uint32(), 1, 4).Draw(t, "ids")
		b := append(binary.BigEndian.AppendUint32([]byte{kind}, uint32(len(ids))), 0)
		for _, i := range ids {
			b = binary.BigEndian.AppendUint32(b, i)
		}
		return b
	case 'O':
		return append(binary.BigEndian.AppendUint64([]byte{kind}, rapid.Uint64().Draw(t, "lsn")), "pg_16394\x00"...)
	case 'C':
		b := binary.BigEndian.AppendUint64([]byte{kind, 0}, rapid.Uint64().Draw(t, "commit"))
		return drawTime(t, binary.BigEndian.AppendUint64(b, rapid.Uint64().Draw(t, "end")))
	default:
		b := drawTime(t, binary.BigEndian.AppendUint64([]byte{kind}, rapid.Uint64().Draw(t, "final")))
		return binary.BigEndian.AppendUint32(b, rapid.Uint32().Draw(t, "xid"))
	}
}

// drawTime draws times that the library can represent, up to the year 2262.
func drawTime(t *rapid.T, b []byte) []byte {
	const span = int64(1) << 52
	return binary.BigEndian.AppendUint64(b, uint64(rapid.Int64Range(-span, span).Draw(t, "time")))
}

// TestDecodeAgreesWithPglogrepl compares the decoder with the library's parser.
func TestDecodeAgreesWithPglogrepl(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		b := drawMessage(t)
		got, err := new(Decoder).Decode(b)
		if err != nil {
			t.Fatalf("%x: %v", b, err)
		}
		want, err := pglogrepl.Parse(b)
		if err != nil {
			t.Fatalf("pglogrepl: %x: %v", b, err)
		}
		if diff := cmp.Diff(fromLibrary(want), got, cmp.AllowUnexported(Message{}, Relation{}, RelColumn{}, Datum{})); diff != "" {
			t.Fatalf("decode of %x (-pglogrepl +ours):\n%s", b, diff)
		}
	})
}

func fromLibrary(m pglogrepl.Message) Message {
	out := Message{Kind: MsgKind(m.Type())}
	row := func(t *pglogrepl.TupleData) Tuple {
		var r Tuple
		for _, c := range t.Columns {
			r = append(r, Datum{Kind: DatumKind(c.DataType), Text: c.Data})
		}
		return r
	}
	switch m := m.(type) {
	case *pglogrepl.BeginMessage:
		out.LSN, out.Time = topology.LSN(m.FinalLSN), keyset.Micros(m.CommitTime)
		out.XID = m.Xid
	case *pglogrepl.CommitMessage:
		out.LSN, out.Time = topology.LSN(m.TransactionEndLSN), keyset.Micros(m.CommitTime)
	case *pglogrepl.OriginMessage:
		out.LSN, out.Origin = topology.LSN(m.CommitLSN), m.Name
	case *pglogrepl.RelationMessage:
		out.Rel = &Relation{
			ID: m.RelationID, Identity: m.ReplicaIdentity,
			Table: topology.TableName{Schema: m.Namespace, Name: m.RelationName},
		}
		for _, c := range m.Columns {
			out.Rel.Columns = append(out.Rel.Columns, RelColumn{Name: c.Name, Type: c.DataType, Key: c.Flags&1 != 0})
		}
	case *pglogrepl.InsertMessage:
		out.RelID, out.New = m.RelationID, row(m.Tuple)
	case *pglogrepl.UpdateMessage:
		out.RelID, out.New, out.OldKind = m.RelationID, row(m.NewTuple), m.OldTupleType
		if m.OldTuple != nil {
			out.Old = row(m.OldTuple)
		}
	case *pglogrepl.DeleteMessage:
		out.RelID, out.Old, out.OldKind = m.RelationID, row(m.OldTuple), m.OldTupleType
	case *pglogrepl.TruncateMessage:
		out.RelIDs = m.RelationIDs
	}
	return out
}
