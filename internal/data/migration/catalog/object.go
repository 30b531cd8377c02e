// Package catalog reads the whole schema of a database as a flat list of objects, and detects cheaply whether it has changed. The
// definitions are SQL as printed by the server. Package ddl compares the lists.
package catalog

import (
	"maps"
	"reflect"
	"slices"
	"strings"

	"healer/internal/sql/schema"
	"healer/topology"
)

// Kind is the kind of an object, spelled as it appears in messages.
type Kind string

// The kinds of objects. Anything that can change independently is an object of its own.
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
	// Default is the default expression of a column, which is its parent.
	Default Kind = "default"
	// Attachment is the fact that its parent, a table or an index, is attached as a partition of another.
	Attachment Kind = "partition"
	// OwnedBy is the OWNED BY link from its parent, a sequence, to a column.
	OwnedBy Kind = "owning column"
	// Other is an object that is read and compared but that Healer cannot create, such as an aggregate, an operator or a foreign
	// table. Only its owner can be changed. Its name includes its type.
	Other Kind = "other"
)

// ID identifies an object on its server for as long as it exists, even if it is renamed.
type ID struct {
	// Class is the OID of the object's system catalog, and Sub the attnum of a column, as in pg_depend.
	Class uint32 `json:"c"`
	OID   uint32 `json:"o"`
	Sub   int16  `json:"s,omitempty"`
}

// Object is one element of a schema. It must not be modified after it is read, because snapshots share it.
type Object struct {
	ID   ID   `json:"id"`
	Kind Kind `json:"kind"`
	// Parent is the object within which the name is unique: a table for a column or an index, a schema for a table.
	Parent ID `json:"parent,omitzero"`
	// Name is empty for a Default, an Attachment and an OwnedBy. Args are the types of a function's arguments.
	Name string `json:"name,omitempty"`
	Args string `json:"args,omitempty"`
	// Definition is SQL as the server prints it; for a column it begins with the type. It changes when an object that it mentions
	// is renamed. Shape is a hash of the stored form: a rename does not change it, but it cannot be compared between servers.
	Definition string `json:"definition,omitempty"`
	Shape      string `json:"shape,omitempty"`
	// Settings are compared between nodes. Facts are not: they only help to create the object on another node.
	Settings map[Setting]string `json:"settings,omitempty"`
	Facts    map[Fact]string    `json:"facts,omitempty"`
	// Needs are the objects that this one depends on, other than its parent.
	Needs []ID `json:"needs,omitempty"`

	// Up is the object that Parent identifies; nil for a top-level object.
	Up *Object `json:"-"`
	// attachedTo is, for an Attachment, the parent relation in pg_inherits.
	attachedTo ID
}

// Setting is a property that can be altered on its own. The empty string stands for its default.
type Setting string

// The settings.
const (
	Owner   Setting = "owner"
	Comment Setting = "comment"
	// Grants is a JSON object that maps roles ("" for PUBLIC) to lists of privileges. A trailing * means WITH GRANT OPTION.
	Grants Setting = "grants"
	// Renounced lists the privileges that the owner of a view lacks, as REVOKE takes them. Those of a table's owner are not
	// compared, because apply workers and repairs need them.
	Renounced Setting = "privileges of the owner"
	// Options is a JSON list of storage parameters, each as name=value.
	Options Setting = "options"
	// ReplicaIdentity is FULL, NOTHING or USING INDEX for a table. USING INDEX is also set on that index or its constraint.
	ReplicaIdentity  Setting = "replica identity"
	Unlogged         Setting = "unlogged"
	RowSecurity      Setting = "row security"
	ForceRowSecurity Setting = "forced row security"
	NotNull          Setting = "not null"
	// Identity says how an identity column is generated: ALWAYS or BY DEFAULT.
	Identity         Setting = "identity"
	StatisticsTarget Setting = "statistics target"
	Storage          Setting = "storage"
	Compression      Setting = "compression"
	DomainDefault    Setting = "default"
	// Firing says when a trigger or rule fires, if that is not the default: DISABLE, ENABLE REPLICA or ENABLE ALWAYS.
	Firing Setting = "firing"
	// Clustered marks the index, or its constraint, by which CLUSTER orders the table. That command fires no event trigger.
	Clustered Setting = "clustered"
	// NotValid marks a constraint that is not validated, or an index whose build has not finished.
	NotValid    Setting = "not valid"
	Unpopulated Setting = "unpopulated"
)

// Fact is a property that is not compared, because it may differ between equal schemas or follows from the definition.
type Fact string

// The facts.
const (
	// Variety is contype for a constraint, prokind for a function, and attgenerated for a column.
	Variety Fact = "variety"
	// Partitioned marks a partitioned table. Its definition is the partition key.
	Partitioned Fact = "partitioned"
	// Inherited marks a column or constraint that is inherited from a parent table.
	Inherited Fact = "inherited"
	// Type is a column's type with its collation. BareType is the type without modifier and collation.
	Type     Fact = "type"
	BareType Fact = "bare type"
	// Missing is attmissingval, the value of a column in rows that predate it, as the text of a one-element array.
	Missing Fact = "missing"
	// NotNullName is the name of the NOT NULL constraint, from PostgreSQL 18 on.
	NotNullName Fact = "not null name"
	// File is the table's relfilenode, which changes when the table is rewritten.
	File Fact = "file"
	// Numbers has a sequence's START, INCREMENT, MINVALUE, MAXVALUE, CACHE and CYCLE clauses, which differ between nodes by
	// design.
	Numbers Fact = "numbers"
	// OfIdentity marks the sequence of an identity column.
	OfIdentity Fact = "of identity"
	// IndexDefinition is the CREATE INDEX statement for a constraint's index.
	IndexDefinition Fact = "index"
	// Signature is what CREATE OR REPLACE cannot change: a function's arguments and result, a view's columns.
	Signature Fact = "signature"
	// Creator is the owner of an extension, which cannot be altered.
	Creator Fact = "creator"
	// Tables lists the tables that belong to an extension, as a JSON array of objects with the keys schema and table.
	Tables Fact = "tables"
)

// Equal reports whether two objects from the same server are equal in all stored fields.
func (o *Object) Equal(other *Object) bool {
	return o == other || o.ID == other.ID && o.Kind == other.Kind && o.Parent == other.Parent && o.Name == other.Name && o.Args == other.Args &&
		o.Definition == other.Definition && o.Shape == other.Shape && slices.Equal(o.Needs, other.Needs) &&
		equalMaps(o.Settings, other.Settings) && equalMaps(o.Facts, other.Facts)
}

// equalMaps has a fast path for identical maps, which is the common case: most objects share theirs with the same object in the
// next snapshot.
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

// Key identifies the object by kind and name, so it can be compared between servers.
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
