package durable

import (
	"reflect"
	"strconv"
)

// This file inspects the fields of users' errors and values.

// maxScalarBytes limits a string in a stored error. A longer one is left out.
const maxScalarBytes = 512

// exportedFields yields the exported fields of a struct by name, or any other value itself under the name "". With create, it allocates the
// embedded structs on the way to a field.
func exportedFields(v reflect.Value, create bool, yield func(name string, field reflect.Value)) {
	if v.Kind() != reflect.Struct {
		yield("", v)
		return
	}
	for _, f := range reflect.VisibleFields(v.Type()) { // an embedded struct precedes its fields
		field, err := v.FieldByIndexErr(f.Index)
		switch {
		case err != nil || !f.IsExported():
		case f.Anonymous && create && field.Kind() == reflect.Pointer && field.CanSet():
			field.Set(reflect.New(f.Type.Elem()))
		default:
			yield(f.Name, field)
		}
	}
}

// scalarsOf returns the exported booleans, numbers and strings of an error that are not zero, as Go would write them.
func scalarsOf(v reflect.Value) (all map[string]string) {
	exportedFields(reflect.Indirect(v), false, func(name string, field reflect.Value) {
		if text := formatScalar(field); text != "" {
			if all == nil {
				all = map[string]string{}
			}
			all[name] = text
		}
	})
	return all
}

func formatScalar(v reflect.Value) string {
	switch {
	case !v.IsValid() || v.IsZero():
	case v.Kind() == reflect.Bool:
		return "true"
	case v.CanInt():
		return strconv.FormatInt(v.Int(), 10)
	case v.CanUint():
		return strconv.FormatUint(v.Uint(), 10)
	case v.CanFloat():
		return strconv.FormatFloat(v.Float(), 'g', -1, 64)
	case v.Kind() == reflect.String && v.Len() <= maxScalarBytes:
		return strconv.Quote(v.String())
	}
	return ""
}

// setScalars is the inverse of scalarsOf. A field of the type error gets wrapped. A field whose type a deploy has changed stays zero.
func setScalars(v reflect.Value, scalars map[string]string, wrapped error) {
	exportedFields(v, true, func(name string, field reflect.Value) {
		text := scalars[name]
		switch {
		case !field.CanSet():
		case field.Type() == reflect.TypeFor[error]() && wrapped != nil:
			field.Set(reflect.ValueOf(wrapped))
		case field.Kind() == reflect.Bool:
			field.SetBool(text == "true")
		case field.CanInt():
			n, _ := strconv.ParseInt(text, 10, 64)
			field.SetInt(n)
		case field.CanUint():
			n, _ := strconv.ParseUint(text, 10, 64)
			field.SetUint(n)
		case field.CanFloat():
			x, _ := strconv.ParseFloat(text, 64)
			field.SetFloat(x)
		case field.Kind() == reflect.String:
			s, _ := strconv.Unquote(text)
			field.SetString(s)
		}
	})
}

func sameType(a, b any) bool { return reflect.TypeOf(a) == reflect.TypeOf(b) }

const cureLostField = `export the field, or give it the tag json:"-"`
