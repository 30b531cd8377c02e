package journal

import (
	"regexp"
	"slices"
	"strings"

	"healer/topology"
)

// Effect is what a recorded statement needs of a node's tables and types, and what it does to them.
type Effect struct {
	// Uncertain is set if a node may refuse it whatever its tables are, for lack of an extension's files or of a
	// superuser's rights.
	Uncertain bool
	// Needs are the tables and types without which it stops a link.
	Needs []topology.TableName
	// Columns are those of Table that it makes or changes.
	Table   topology.TableName
	Columns []string

	tables []topology.TableName
	// words are those of a statement that makes or renames a type or a schema, whose record has only its text.
	words []string
}

const namePattern = `("(?:[^"]|"")+"|[^\s".,()\[]+)`

var (
	anyName       = regexp.MustCompile(namePattern)
	qualifiedName = regexp.MustCompile(`^` + namePattern + `\.` + namePattern)
	movesObject   = regexp.MustCompile(`(?is)^alter\s.*\b(rename\s+to|set\s+schema)\b`)
	makesType     = regexp.MustCompile(`(?i)^create\s+(type|domain)\s+` + namePattern + `(\.` + namePattern + `)?`)
)

// Effect returns that of a record with a statement.
func (r Record) Effect() Effect {
	e := Effect{Uncertain: r.Script != "" || r.Delegated && r.Table != "", tables: qualified(r.New...)}
	for column, kind := range r.Columns {
		e.Columns = append(e.Columns, column)
		e.Needs = append(e.Needs, qualified(kind)...)
	}
	table, moves := qualified(r.Table), movesObject.MatchString(r.SQL)
	if len(table) == 0 {
		naming := makesType.FindString(r.SQL)
		if moves {
			naming = r.SQL
		}
		for _, word := range anyName.FindAllString(naming, -1) {
			e.words = append(e.words, unquoted(word))
		}
		return e
	}
	e.Table = table[0]
	if moves {
		e.tables = append(e.tables, e.Table)
	} else if !e.Brings(e.Table) {
		e.Needs = append(e.Needs, e.Table)
	}
	return e
}

// Brings reports whether the statement gives a node a table or a type of that name.
func (e Effect) Brings(name topology.TableName) bool {
	if len(e.words) > 2 && e.words[1] == "schema" {
		return e.words[len(e.words)-1] == name.Schema
	}
	return slices.Contains(e.tables, name) || slices.Contains(e.words, name.Name)
}

// qualified parses names as the triggers print them. It leaves out the built-in ones, which have no schema.
func qualified(names ...string) (parsed []topology.TableName) {
	for _, name := range names {
		if m := qualifiedName.FindStringSubmatch(name); m != nil {
			parsed = append(parsed, topology.TableName{Schema: unquoted(m[1]), Name: unquoted(m[2])})
		}
	}
	return parsed
}

// unquoted returns the name that an identifier stands for.
func unquoted(identifier string) string {
	if strings.HasPrefix(identifier, `"`) {
		return strings.ReplaceAll(identifier[1:len(identifier)-1], `""`, `"`)
	}
	return strings.ToLower(identifier)
}
