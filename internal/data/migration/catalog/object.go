// Package catalog reads the whole schema of a database as a flat list of objects, and tells cheaply whether it has
// changed. The server prints the definitions. Package ddl compares the lists.
package catalog

import (
	"maps"
	"reflect"
	"slices"
	"strings"

	"healer/internal/data/server/schema"
	"healer/topology"
)

// Kind is the kind of an object, in the words of a message.
type Kind string

// The kinds. What can change independently is an object of its own.
const (
	Schema           Kind = "schema"
	Extension        Kind = "extension"
	Collation        Kind = "collation"
	Enum             Kind = "enum"
	EnumValue        Kind = "enum value"
	Domain           Kind = "domain"
	Composite        Kind = "type"
	Sequence         Kind = "sequence"
	Table            Kind = "table"
	Column           Kind = "column"
	View             Kind = "view"
	MaterializedView Kind = "materialized view"
	Function         Kind = "function"
	Index            Kind = "index"
	Constraint       Kind = "constraint"
	Trigger          Kind = "trigger"
	Policy           Kind = "policy"
	Rule             Kind = "rule"
	Statistics       Kind = "statistics"
	// Default is the default of its parent, a column.
	Default Kind = "default"
	// Attachment makes its parent, a table or an index, a partition of another.
	Attachment Kind = "partition"
	// OwnedBy ties its parent, a sequence, to a column.
	OwnedBy Kind = "owning column"
	// Other is seen and compared, but cannot be made: an aggregate, an operator, a foreign table. Its name says what it is.
	Other Kind = "other"
)

// ID identifies an object on its server for as long as it exists, under any name.
type ID struct {
	// Class is the OID of its catalog, Sub the number of a column.
	Class uint32 `json:"c"`
	OID   uint32 `json:"o"`
	Sub   int16  `json:"s,omitempty"`
}

// Object is a part of a schema. It is not changed once it is read: snapshots share it.
type Object struct {
	ID   ID   `json:"id"`
	Kind Kind `json:"kind"`
	// Parent is what its name is unique in: a table for a column or an index, a schema for a table.
	Parent ID `json:"parent,omitzero"`
	// Name is empty for a Default, an Attachment and an OwnedBy. Args are the types of a function's arguments.
	Name string `json:"name,omitempty"`
	Args string `json:"args,omitempty"`
	// Definition is SQL as the server prints it; for a column it begins with the type. It changes when something
	// that it names is renamed. Shape, a hash of the stored form, does not, but it means nothing on another server.
	Definition string `json:"definition,omitempty"`
	Shape      string `json:"shape,omitempty"`
	// Settings are compared. Facts are not: they help to make the object elsewhere.
	Settings map[Setting]string `json:"settings,omitempty"`
	Facts    map[Fact]string    `json:"facts,omitempty"`
	// Needs are the objects besides its parent that it cannot exist without.
	Needs []ID `json:"needs,omitempty"`

	// Up is the object that Parent identifies; nil at the top.
	Up *Object `json:"-"`
	// attachedTo is the relation that pg_inherits names for an Attachment.
	attachedTo ID
}

// Setting is a property that can be altered by itself. Its usual value is the empty one.
type Setting string

// The settings.
const (
	Owner   Setting = "owner"
	Comment Setting = "comment"
	// Grants is a JSON object from roles, "" for PUBLIC, to lists of privileges; one with a star may be passed on.
	Grants Setting = "grants"
	// Options is a JSON list of storage parameters, each as name=value.
	Options Setting = "options"
	// ReplicaIdentity is FULL, NOTHING or USING INDEX for a table. The last is also set for that index or its constraint.
	ReplicaIdentity  Setting = "replica identity"
	Unlogged         Setting = "unlogged"
	RowSecurity      Setting = "row security"
	ForceRowSecurity Setting = "forced row security"
	NotNull          Setting = "not null"
	// Identity is ALWAYS or BY DEFAULT.
	Identity         Setting = "identity"
	StatisticsTarget Setting = "statistics target"
	Storage          Setting = "storage"
	Compression      Setting = "compression"
	DomainDefault    Setting = "default"
	// Firing is DISABLE, ENABLE REPLICA or ENABLE ALWAYS.
	Firing Setting = "firing"
	// NotValid marks a constraint that is not validated, and an index whose build has not ended.
	NotValid    Setting = "not valid"
	Unpopulated Setting = "unpopulated"
)

// Fact is a property that may differ between equal schemas, or that follows from the definition.
type Fact string

// The facts.
const (
	// Variety is contype for a constraint, prokind for a function, and attgenerated for a column.
	Variety Fact = "variety"
	// Partitioned marks a partitioned table. Its definition is the partition key.
	Partitioned Fact = "partitioned"
	// Inherited marks a column or constraint that comes from the parent of a partition.
	Inherited Fact = "inherited"
	// Type is that of a column with its collation, BareType the same without modifier and collation.
	Type     Fact = "type"
	BareType Fact = "bare type"
	// Missing is the value of a column in rows that are older than it, as the text of an array of one.
	Missing Fact = "missing"
	// NotNullName is the name that the constraint has since PostgreSQL 18.
	NotNullName Fact = "not null name"
	// File changes when a table is rewritten.
	File Fact = "file"
	// Numbers has the clauses for a sequence's start, increment, bounds, cache and cycle, which differ by design.
	Numbers Fact = "numbers"
	// OfIdentity marks the sequence of an identity column.
	OfIdentity Fact = "of identity"
	// IndexDefinition is CREATE INDEX for the index of a constraint.
	IndexDefinition Fact = "index"
	// Signature is what CREATE OR REPLACE cannot change: a function's arguments and result, a view's columns.
	Signature Fact = "signature"
	// Creator is the owner of an extension, which cannot be altered.
	Creator Fact = "creator"
	// Tables is a JSON list of those that belong to an extension, each an object with schema and table.
	Tables Fact = "tables"
)

// Equal reports whether two objects of one server are the same in all that is stored of them.
func (o *Object) Equal(other *Object) bool {
	return o == other || o.ID == other.ID && o.Kind == other.Kind && o.Parent == other.Parent && o.Name == other.Name && o.Args == other.Args &&
		o.Definition == other.Definition && o.Shape == other.Shape && slices.Equal(o.Needs, other.Needs) &&
		equalMaps(o.Settings, other.Settings) && equalMaps(o.Facts, other.Facts)
}

// equalMaps is quick for a map that two objects share, as most do with their next reading.
func equalMaps[K comparable](a, b map[K]string) bool {
	return reflect.ValueOf(a).UnsafePointer() == reflect.ValueOf(b).UnsafePointer() || maps.Equal(a, b)
}

// Has reports whether the object has a fact.
func (o *Object) Has(f Fact) bool { return o.Facts[f] != "" }

// Within returns the object itself or its nearest ancestor that is of one of the kinds; nil if there is none.
func (o *Object) Within(kinds ...Kind) *Object {
	for ; o != nil; o = o.Up {
		for _, k := range kinds {
			if o.Kind == k {
				return o
			}
		}
	}
	return nil
}

// Table is the name of the table that the object is or belongs to; the zero value if there is none.
func (o *Object) Table() topology.TableName {
	if t := o.Within(Table); t != nil {
		return topology.TableName{Schema: t.Up.Name, Name: t.Name}
	}
	return topology.TableName{}
}

// Owner is the role that owns the object, or the nearest object that it belongs to.
func (o *Object) Owner() string {
	for ; o != nil; o = o.Up {
		if role := o.Settings[Owner] + o.Facts[Creator]; role != "" {
			return role
		}
	}
	return ""
}

// Path is the object's name after those of its ancestors, unquoted: public.orders.note.
func (o *Object) Path() string { return o.path(func(s string) string { return s }) }

// Key identifies the object by name, on any server.
func (o *Object) Key() string { return string(o.Kind) + " " + o.path(schema.QuoteIdent) }

func (o *Object) path(quote func(string) string) string {
	var parts []string
	if o.Up != nil {
		parts = append(parts, o.Up.path(quote))
	}
	if o.Name != "" || o.Kind == EnumValue {
		parts = append(parts, quote(o.Name))
	}
	if o.Kind == Function {
		return strings.Join(parts, ".") + "(" + o.Args + ")"
	}
	return strings.Join(parts, ".")
}

// String names the object for an operator: "column public.orders.note".
func (o *Object) String() string {
	switch o.Kind {
	case Other:
		return o.Name
	case Default, OwnedBy:
		return string(o.Kind) + " of " + o.Path()
	}
	return string(o.Kind) + " " + o.Path()
}
