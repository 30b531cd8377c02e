package agreed

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"healer/internal/data/migration/catalog"
	"healer/internal/file/atomicfile"
)

// stored is the file's header. The file is a stream of JSON values: this one, followed by each of its Schemas.
type stored struct {
	Bookmarks map[string]Bookmark `json:"witnesses"`
	Bases     []storedBase        `json:"bases"`
	Schemas   []*catalog.Snapshot `json:"schemas,omitempty"`
}

type storedBase struct {
	Node string `json:"node"`
	Peer string `json:"peer"`
	Turn int64  `json:"turn"`
	// Whole is as in base.
	Whole string `json:"whole,omitempty"`
	// The base is Schemas[Schema], with the delta applied if there is one.
	Schema int    `json:"schema"`
	Delta  *delta `json:"edit,omitempty"`
	// Seen is base.seen as a delta from the same schema. It is only set if the base is open.
	Seen *delta `json:"seen,omitempty"`
}

// File returns the path at which an agent with that data directory stores its Memory.
func File(dataDir string) string { return filepath.Join(dataDir, "agreed-schema.json.gz") }

// Open reads a Memory from its file. The Memory is empty if the file does not exist, and also if an error is returned.
func Open(path string) (*Memory, error) {
	s, err := read(path)
	if errors.Is(err, fs.ErrNotExist) {
		return New(), nil
	}
	if err != nil {
		return New(), fmt.Errorf("%s: %w", path, err)
	}
	m := New()
	maps.Copy(m.bookmarks, s.Bookmarks)
	for _, b := range s.Bases {
		whole := slices.ContainsFunc(s.Bases, func(o storedBase) bool { return o.Node == b.Peer && o.Peer == b.Node })
		var schema, seen *catalog.Snapshot
		if b.Schema >= 0 && b.Schema < len(s.Schemas) {
			schema = b.Delta.apply(s.Schemas[b.Schema])
			if b.Seen != nil {
				seen = b.Seen.apply(s.Schemas[b.Schema])
			}
		}
		if schema == nil || !whole {
			return New(), fmt.Errorf("file %s is damaged, so the last schema that %s and %s had in common is unknown", path, b.Node, b.Peer)
		}
		m.bases[Pair{b.Node, b.Peer}], m.turn = base{schema, b.Turn, seen, b.Whole}, max(m.turn, b.Turn)
	}
	return m, nil
}

func read(path string) (s stored, _ error) {
	f, err := os.Open(path)
	if err != nil {
		return s, err
	}
	defer func() { _ = f.Close() }()
	z, err := gzip.NewReader(f)
	if err != nil {
		return s, err
	}
	values := json.NewDecoder(z)
	if err := values.Decode(&s); err != nil {
		return s, err
	}
	for {
		var schema *catalog.Snapshot
		if err := values.Decode(&schema); errors.Is(err, io.EOF) {
			return s, nil
		} else if err != nil {
			return s, err
		}
		s.Schemas = append(s.Schemas, schema)
	}
}

// Save replaces the file atomically, if there is anything new.
func (m *Memory) Save(path string) error {
	if !m.unsaved {
		return nil
	}
	content, err := m.encode()
	if err != nil {
		return err
	}
	err = atomicfile.Write(path, content)
	m.unsaved = err != nil
	return err
}

// encode returns the file's content. It compresses a full snapshot again only if the old one differs too much from the latest
// base of its database.
func (m *Memory) encode() ([]byte, error) {
	s, fullSnapshots := stored{Bookmarks: m.bookmarks}, map[string]*fullSnapshot{}
	var order []*fullSnapshot
	var packed []byte
	for _, p := range slices.SortedFunc(maps.Keys(m.bases), func(a, b Pair) int { return cmp.Compare(m.bases[b].turn, m.bases[a].turn) }) {
		b := m.bases[p]
		g := fullSnapshots[b.schema.Database]
		if g == nil {
			var err error
			g, err = m.fullSnapshots[b.schema.Database].reuseOrReplace(b.schema)
			if err != nil {
				return nil, err
			}
			fullSnapshots[b.schema.Database], order, packed = g, append(order, g), append(packed, g.packed...)
		}
		stored := storedBase{Node: p.Node, Peer: p.Peer, Turn: b.turn, Whole: b.whole, Schema: slices.Index(order, g), Delta: g.deltaFor(b.schema)}
		if b.open() {
			stored.Seen = g.deltaFor(b.seen)
		}
		s.Bases = append(s.Bases, stored)
	}
	m.fullSnapshots = fullSnapshots
	first, err := pack(s)
	return append(first, packed...), err
}

// pack encodes a value as JSON in a gzip member. Such members can be concatenated into one file.
func pack(value any) ([]byte, error) {
	var b bytes.Buffer
	z := gzip.NewWriter(&b)
	err := errors.Join(json.NewEncoder(z).Encode(value), z.Close())
	return b.Bytes(), err
}
