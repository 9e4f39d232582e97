package model

import (
	"reflect"
	"slices"
	"testing"
)

// fixedFields are the fields of Queue that Update does not change.
var fixedFields = []string{
	"Name", "Transient", "AutoDelete", "Exclusive", "AtomicSet", "Shards", "SingleActiveConsumer", "DeleteOnCancel", "AllowGet", "Note",
}

func TestEveryFieldIsMutableOrFixed(t *testing.T) {
	for _, f := range reflect.VisibleFields(reflect.TypeFor[Settings]()) {
		var to, q Settings
		set(t, reflect.ValueOf(&to).Elem().FieldByIndex(f.Index))
		for _, change := range mutable {
			change(&q, &to)
		}
		if reflect.DeepEqual(q, to) == slices.Contains(fixedFields, f.Name) {
			t.Errorf("Queue.%s must be either in mutable or in fixedFields", f.Name)
		}
	}
}

// set gives v, or the parts of it, a value other than zero.
func set(t *testing.T, v reflect.Value) {
	switch v.Kind() {
	case reflect.Int, reflect.Int64, reflect.Int32:
		v.SetInt(7)
	case reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		v.SetUint(1)
	case reflect.Float64:
		v.SetFloat(0.5)
	case reflect.Bool:
		v.SetBool(true)
	case reflect.String:
		v.SetString("x")
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
	case reflect.Struct:
		for i := range v.NumField() {
			set(t, v.Field(i))
		}
	default:
		t.Fatalf("no value of kind %v", v.Kind())
	}
}
