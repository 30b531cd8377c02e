package compare

import (
	"reflect"
	"testing"
)

// Every field of Options has to reach the comparison, and no other field may change with it.
func TestEveryOptionIsPassedOn(t *testing.T) {
	for field := range reflect.TypeFor[Options]().Fields() {
		var o Options
		setAny(t, reflect.ValueOf(&o).Elem().FieldByIndex(field.Index))
		got := o.internal()
		policy := got.Winner.Policy()
		got.Winner = nil
		if set := append(nonZero(got), nonZero(policy)...); len(set) != 1 || set[0] != field.Name {
			t.Errorf("%s sets %v", field.Name, set)
		}
	}
}

func setAny(t *testing.T, v reflect.Value) {
	t.Helper()
	switch v.Kind() {
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int, reflect.Int64:
		v.SetInt(1)
	case reflect.String:
		v.SetString("n1")
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
	case reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
	case reflect.Func:
		v.Set(reflect.MakeFunc(v.Type(), nil))
	default:
		t.Fatalf("the test has no value for a %s", v.Type())
	}
}

func nonZero(of any) (names []string) {
	for field, value := range reflect.ValueOf(of).Fields() {
		if !value.IsZero() {
			names = append(names, field.Name)
		}
	}
	return names
}
