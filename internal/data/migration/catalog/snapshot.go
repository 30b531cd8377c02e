package catalog

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
)

// Snapshot is the schema of a database at one moment. It has nothing that is temporary, that belongs to an extension, or
// that describes replication.
type Snapshot struct {
	// Database is the system identifier and the OID of the database. IDs of different databases are unrelated.
	Database string `json:"database"`
	Major    int    `json:"major"`
	// Sign is the value of the expression Sign at that moment.
	Sign string `json:"sign"`
	// Objects come after their parents; columns and enum values are in their order.
	Objects []*Object `json:"objects"`
	// DefaultGrantees are the roles that ALTER DEFAULT PRIVILEGES names; "" is PUBLIC.
	DefaultGrantees []string `json:"default_grantees,omitempty"`

	// read is nil unless it comes from a server.
	read *reading
}

// UnmarshalJSON reads a stored snapshot.
func (s *Snapshot) UnmarshalJSON(data []byte) error {
	type plain Snapshot
	if err := json.Unmarshal(data, (*plain)(s)); err != nil {
		return err
	}
	s.link()
	share(s.Objects)
	return nil
}

// share lets objects use the same maps where they are equal, which those of most columns are.
func share(objects []*Object) {
	settings, facts := map[string]map[Setting]string{}, map[string]map[Fact]string{}
	for _, o := range objects {
		o.Settings, o.Facts = shared(settings, o.Settings), shared(facts, o.Facts)
	}
}

func shared[K ~string](seen map[string]map[K]string, m map[K]string) map[K]string {
	if len(m) == 0 {
		return nil
	}
	var key strings.Builder
	for _, k := range slices.Sorted(maps.Keys(m)) {
		key.WriteString(string(k) + "\x00" + m[k] + "\x00")
	}
	if seen[key.String()] == nil {
		seen[key.String()] = m
	}
	return seen[key.String()]
}

// With returns a snapshot like s of copies of other objects. One whose parent is not among them is left out.
func (s *Snapshot) With(objects []*Object) *Snapshot {
	out := *s
	out.Objects, out.read = make([]*Object, len(objects)), nil
	for i, o := range objects {
		c := *o
		out.Objects[i] = &c
	}
	out.link()
	return &out
}

// link sets each object's Up, puts it after its parent, and leaves out those that have lost theirs.
func (s *Snapshot) link() {
	children := map[ID][]*Object{}
	for _, o := range s.Objects {
		if o != nil && o.ID != (ID{}) {
			children[o.Parent] = append(children[o.Parent], o)
		}
	}
	s.Objects = make([]*Object, 0, len(s.Objects))
	var add func(id ID, up *Object)
	add = func(id ID, up *Object) {
		below := children[id]
		delete(children, id)
		for _, o := range below {
			o.Up = up
			s.Objects = append(s.Objects, o)
			add(o.ID, o)
		}
	}
	add(ID{}, nil)
}

// Without returns the snapshot without the objects that a pattern names, what belongs to them, and the sequences that
// their columns own.
func (s *Snapshot) Without(patterns []string) *Snapshot {
	if len(patterns) == 0 {
		return s
	}
	local := map[ID]bool{}
	for _, o := range s.Objects {
		local[o.ID] = local[o.Parent] || o.isNamed(patterns)
	}
	for _, o := range s.Objects {
		if o.Kind == OwnedBy && slices.ContainsFunc(o.Needs, func(id ID) bool { return local[id] }) {
			local[o.Parent] = true
		}
	}
	out := s.With(slices.DeleteFunc(slices.Clone(s.Objects), func(o *Object) bool { return local[o.ID] }))
	out.read = s.read
	return out
}

// isNamed reports whether a pattern matches the object's path. An index is also known as schema.index, and a function
// without its arguments.
func (o *Object) isNamed(patterns []string) bool {
	return Matches(patterns, o.Path()) || (o.Kind == Index || o.Kind == Function) && Matches(patterns, o.Within(Schema).Name+"."+o.Name)
}

// Matches reports whether one of the patterns matches a name. A star stands for any characters.
func Matches(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(p string) bool { return matches(p, name) })
}

func matches(pattern, name string) bool {
	parts := strings.Split(pattern, "*")
	name, ok := strings.CutPrefix(name, parts[0])
	if len(parts) == 1 {
		return ok && name == ""
	}
	for _, part := range parts[1 : len(parts)-1] {
		if ok {
			_, name, ok = strings.Cut(name, part)
		}
	}
	return ok && strings.HasSuffix(name, parts[len(parts)-1])
}
