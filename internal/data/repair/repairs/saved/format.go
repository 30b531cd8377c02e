package saved

import (
	"bytes"
	"encoding/json"
	"hash/crc32"
	"slices"
	"time"
	"unicode/utf8"

	"healer/internal/data/repair/gate"
	"healer/topology"
)

// format is the version of the file format. A file consists of JSON lines: a header, and then batches, each followed by its
// row versions.
const format = 1

type header struct {
	Format int `json:"format"`
	topology.Repair
}

// batch holds the fields that its versions have in common. Bytes lets a reader skip the versions, and CRC lets it detect damage.
type batch struct {
	Schema     Text   `json:"schema"`
	Table      Text   `json:"table"`
	KeyColumns []Text `json:"key_columns"`
	Columns    []Text `json:"columns"`
	Compared   []Text `json:"compared"`
	Versions   int64  `json:"versions"`
	Bytes      int64  `json:"bytes"`
	CRC        uint32 `json:"crc32"`
}

func (b batch) table() topology.TableName {
	return topology.TableName{Schema: string(b.Schema), Name: string(b.Table)}
}

// Version is a gate.Saved in JSON, without the names of its table and columns.
type Version struct {
	Key     []Text    `json:"key"`
	Copies  int       `json:"copies,omitempty"`
	Node    string    `json:"node"`
	Fate    gate.Fate `json:"fate"`
	Reason  string    `json:"reason"`
	Author  string    `json:"author,omitempty"`
	At      time.Time `json:"at,omitzero"`
	Values  []*Text   `json:"values"`
	Stands  Text      `json:"stands,omitempty"`
	SavedAt time.Time `json:"saved_at"`
}

// VersionOf converts a saved version to its JSON form.
func VersionOf(s gate.Saved) Version {
	v := Version{
		Key: convert[Text](s.Key), Copies: s.Copies, Node: s.Node, Fate: s.Fate, Reason: s.Reason, Author: s.Author, At: s.At.UTC(),
		Values: make([]*Text, len(s.Values)), Stands: Text(s.Stands), SavedAt: s.SavedAt.UTC(),
	}
	for i, value := range s.Values {
		if value != nil {
			v.Values[i] = new(Text(value))
		}
	}
	return v
}

// saved is the inverse of VersionOf. s supplies the table and column names.
func (v Version) saved(s gate.Saved) gate.Saved {
	s.Key, s.Copies, s.Node, s.Fate, s.Reason = convert[string](v.Key), v.Copies, v.Node, v.Fate, v.Reason
	s.Author, s.At, s.Stands, s.SavedAt = v.Author, v.At, string(v.Stands), v.SavedAt
	for _, value := range v.Values {
		var b []byte
		if value != nil {
			b = []byte(*value)
		}
		s.Values = append(s.Values, b)
	}
	return s
}

// Text holds arbitrary bytes. In JSON it is a string if they are valid UTF-8, and {"base64": ...} otherwise.
type Text string

type binary struct {
	Base64 []byte `json:"base64"`
}

// MarshalJSON implements json.Marshaler.
func (t Text) MarshalJSON() ([]byte, error) {
	if utf8.ValidString(string(t)) {
		return json.Marshal(string(t))
	}
	return json.Marshal(binary{[]byte(t)})
}

// UnmarshalJSON implements json.Unmarshaler.
func (t *Text) UnmarshalJSON(data []byte) error {
	if !bytes.HasPrefix(data, []byte("{")) {
		return json.Unmarshal(data, (*string)(t))
	}
	var b binary
	err := json.Unmarshal(data, &b)
	*t = Text(b.Base64)
	return err
}

func convert[To, From ~string](in []From) (out []To) {
	for _, s := range in {
		out = append(out, To(s))
	}
	return out
}

// encode appends the versions to out, in as few batches as their order allows.
func encode(out *bytes.Buffer, versions []gate.Saved) error {
	for len(versions) > 0 {
		first := versions[0]
		b := batch{
			Schema: Text(first.Table.Schema), Table: Text(first.Table.Name),
			KeyColumns: convert[Text](first.KeyColumns), Columns: convert[Text](first.Columns), Compared: convert[Text](first.Compared),
		}
		var body bytes.Buffer
		for lines := json.NewEncoder(&body); len(versions) > 0 && alike(first, versions[0]); versions = versions[1:] {
			if err := lines.Encode(VersionOf(versions[0])); err != nil {
				return err
			}
			b.Versions++
		}
		b.Bytes, b.CRC = int64(body.Len()), crc32.ChecksumIEEE(body.Bytes())
		if err := json.NewEncoder(out).Encode(b); err != nil {
			return err
		}
		out.Write(body.Bytes())
	}
	return nil
}

func alike(a, b gate.Saved) bool {
	return a.Table == b.Table && slices.Equal(a.KeyColumns, b.KeyColumns) && slices.Equal(a.Columns, b.Columns) && slices.Equal(a.Compared, b.Compared)
}

// decode calls each with the versions in the body of a batch.
func (b batch) decode(body []byte, each func(gate.Saved) error) error {
	names := gate.Saved{
		Table: b.table(), KeyColumns: convert[string](b.KeyColumns), Columns: convert[string](b.Columns), Compared: convert[string](b.Compared),
	}
	for line := range bytes.Lines(body) {
		var v Version
		if err := json.Unmarshal(line, &v); err != nil {
			return err
		}
		if err := each(v.saved(names)); err != nil {
			return err
		}
	}
	return nil
}
