package catalog

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
)

// Snapshot is the schema of a database at one moment. It excludes temporary objects, members of extensions, and objects that
// configure replication.
type Snapshot struct {
	// Database consists of the system identifier and the database's OID. Object IDs from different databases are unrelated.
	Database string `json:"database"`
	Major    int    `json:"major"`
	// Sign is the hash of the schema at that moment; see the function Sign.
	Sign string `json:"sign"`
	// Objects lists parents before their children. Columns and enum values are in their declared order.
	Objects []*Object `json:"objects"`
	// DefaultGrantees are the roles that ALTER DEFAULT PRIVILEGES names; "" is PUBLIC.
	DefaultGrantees []string `json:"default_grantees,omitempty"`
	// Tied has the objects that Without has left out although no pattern names them. An earlier snapshot may have them,
	// and they must not pass for dropped.
	Tied map[ID]bool `json:"-"`

	// read is nil unless the snapshot was read from a server.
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

// share saves memory by letting objects with equal Settings or Facts use the same map. That applies to most columns.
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

// With returns a copy of s that contains copies of the given objects instead of its own. An object whose parent is not among them
// is left out.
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

// link sets each object's Up, orders it after its parent, and removes objects whose parent is missing.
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

// isNamed reports whether a pattern matches the object's path. An index also matches as schema.index, and a function without its
// arguments.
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
