package replay

import (
	"strings"
	"testing"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/topology"
)

// What is known of one table's deletions or histories must not be applied to another, nor skipped for equal rows.
func TestSetsThatAreNotComparedTogether(t *testing.T) {
	t.Parallel()
	a, b := topology.TableName{Schema: "public", Name: "a"}, topology.TableName{Schema: "public", Name: "b"}
	for name, other := range map[string]bykey.RowSet{
		"the same table": {Table: a},
		"deletions":      {Table: b, Deleted: bykey.DeletedByAuthors([]string{"n1"})},
		"a fork":         {Table: b, Fork: new(conflict.Fork)},
	} {
		_, err := bykey.CompareSets(t.Context(), nil, []bykey.RowSet{{Table: a}, other}, nil, bykey.Policy{})
		if err == nil || !strings.Contains(err.Error(), "together") {
			t.Errorf("%s: %v", name, err)
		}
	}
}
