package schema_test

import (
	"testing"

	"healer/events/schema"
)

func TestCheck(t *testing.T) {
	for _, c := range catalog() {
		e := c.example(t)
		if err := schema.Check(e); err != nil {
			t.Errorf("%s: %v", e.Kind(), err)
		}
		e.Data = []byte(`[1]`)
		if schema.Check(e) == nil {
			t.Errorf("%s passes with a list as its data", e.Kind())
		}
	}
}
