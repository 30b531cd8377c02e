package replay

import (
	"bytes"
	"strconv"
	"testing"

	"healer/internal/data/server/wal"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/sql/keyset"
	spockwire "healer/postgres/spock/wire"
	"healer/postgres/spock/wire/wiretest"
)

// spockFormat streams pgoutput as if Spock's plugin sent it: it encodes each message of a
// real server in Spock's native protocol, and translates it back as for a Spock node.
type spockFormat struct {
	pgoutput []string
	enc      wiretest.Encoder
	dec      wal.Decoder
	back     *spockwire.Translator
	// started is set after the startup message, originSent after the origin of the
	// present transaction.
	started, originSent bool
	// ids are the node ids that represent origins.
	ids map[string]uint16
}

const spockNodeID = 0xd6b7

func newSpockFormat(l *lab, version int) *spockFormat {
	s := &spockFormat{
		pgoutput: []string{"proto_version '1'", "publication_names '\"" + localpg.Publication + "\"'", "origin 'any'"},
		enc:      wiretest.Encoder{Version: version, Written: 1 << 40}, ids: map[string]uint16{},
	}
	names := map[uint16]string{}
	for name := range l.authors("n2") {
		id := uint16(0xc20c + len(names))
		names[id], s.ids[name] = name, id
	}
	s.back = spockwire.NewTranslator(spockwire.Source{Version: 50011, Origins: spockwire.Origins{Self: spockNodeID, Names: names}})
	return s
}

func (s *spockFormat) Options() []string { return s.pgoutput }

func (s *spockFormat) Translate(b []byte, emit func([]byte) error) error {
	m, err := s.dec.Decode(b)
	if err != nil {
		return err
	}
	for _, said := range s.encode(m) {
		if err := s.back.Translate(said, emit); err != nil {
			return err
		}
	}
	return nil
}

// encode encodes one message, with those that Spock sends before it.
func (s *spockFormat) encode(m wal.Message) [][]byte {
	var out [][]byte
	put := func(m spockwire.Message) { out = append(out, bytes.Clone(s.enc.Message(m))) }
	if !s.started {
		params := map[string]string{"proto_version": strconv.Itoa(s.enc.Version), "database_encoding": "UTF8"}
		out, s.started = append(out, bytes.Clone(s.enc.Startup(params))), true
	}
	switch m.Kind {
	case wal.MsgBegin, wal.MsgOrigin, wal.MsgRelation, wal.MsgType:
	default: // pgoutput sends no origin for the node's own
		if !s.originSent {
			put(spockwire.Message{Kind: spockwire.Origin, Node: spockNodeID})
			put(spockwire.Message{Kind: spockwire.CommitOrder})
			s.originSent = true
		}
	}
	switch m.Kind {
	case wal.MsgBegin:
		s.originSent = false
		put(spockwire.Message{Kind: spockwire.Begin, LSN: m.LSN, Time: m.Time})
	case wal.MsgOrigin:
		s.originSent = true
		put(spockwire.Message{Kind: spockwire.Origin, LSN: m.LSN, Node: s.ids[m.Origin], Name: "n1"})
		put(spockwire.Message{Kind: spockwire.CommitOrder})
	case wal.MsgCommit:
		put(spockwire.Message{Kind: spockwire.Commit, LSN: m.LSN, End: m.LSN, Time: m.Time})
	case wal.MsgRelation:
		t := &spockwire.Table{ID: m.Rel.ID, Name: m.Rel.Table}
		for _, c := range m.Rel.Columns {
			t.Columns = append(t.Columns, spockwire.Column{Name: c.Name, Key: c.Key && m.Rel.Identity != wal.IdentityFull})
		}
		put(spockwire.Message{Kind: spockwire.Relation, Table: t})
	case wal.MsgInsert, wal.MsgUpdate, wal.MsgDelete:
		put(spockwire.Message{Kind: spockwire.Kind(m.Kind), Rel: m.RelID, Old: wireRow(m.Old), New: wireRow(m.New)})
	case wal.MsgTruncate:
		put(spockwire.Message{Kind: spockwire.Truncate, Rels: m.RelIDs, Restart: m.Restart})
	case wal.MsgType, wal.MsgMessage:
	}
	return out
}

func wireRow(t wal.Tuple) spockwire.Row {
	if t == nil {
		return nil
	}
	row := spockwire.Row{}
	for _, d := range t {
		row = append(row, spockwire.Value{Format: spockwire.Format(d.Kind), Data: d.Text})
	}
	return row
}

// TestSpockStreamCarriesTheSame heals two laggards from the log of a real server, in both
// versions of Spock's protocol, with the same result: rows, changed keys, tables without
// a key, values that are not sent, and TRUNCATE.
func TestSpockStreamCarriesTheSame(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLabOf(t, 4, []string{
		`create table kv (k bigint primary key, v text, big text)`,
		`create table f (v text, n int); alter table f replica identity full`,
		`create table log (v text)`, `create table cut (k int primary key)`,
	},
		`insert into kv select g, 'seed', repeat(md5(g::text), 200) from generate_series(1, 20) g; alter table kv alter big set storage external`,
		`insert into f values ('a', 1), ('a', 1), ('b', null); insert into cut values (1), (2)`)
	for _, sql := range []string{
		`update kv set v = 'n1' where k <= 10; update kv set k = k + 100 where k in (3, 4); delete from kv where k = 5`,
		`insert into kv values (200, E'\\x ''"', null), (201, '', 'ä')`,
		`update f set n = 2 where v = 'b'; delete from f where ctid = (select min(ctid) from f where v = 'a')`,
		`insert into log values ('x'), ('x'), (null)`, `truncate cut; insert into cut values (3)`,
	} {
		l.Exec("n1", sql)
	}
	l.CaughtUp("n1", "n2")
	l.Exec("n2", `update kv set v = 'n2' where k = 103; delete from kv where k = 200`)
	l.lose()
	var all []*keyset.Touched
	for node, version := range map[string]int{"n3": 4, "n4": 5} {
		l.format = func() wal.Format { return newSpockFormat(l, version) }
		report, touched, err := l.replayTo(node)
		l.Must(err)
		if report.Transactions != 5 || report.Applied != 5 {
			t.Errorf("%s in protocol %d: %d of %d transactions applied, want all 5", node, version, report.Applied, report.Transactions)
		}
		all = append(all, touched)
	}
	_, err := l.verify(all...)
	l.Must(err)
	for _, table := range []string{"kv", "f", "log", "cut"} {
		content := `select coalesce(string_agg(t::text, e'\n' order by t::text), '') from ` + table + ` t`
		want := l.Text("n2", content)
		for _, node := range []string{"n3", "n4"} {
			if got := l.Text(node, content); got != want || got == "" {
				t.Errorf("table %s on %s:\n%s\nwant:\n%s", table, node, head(got), head(want))
			}
		}
	}
}
