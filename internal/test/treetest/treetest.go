// Package treetest has a check for the packed B-trees of package machine and its parts.
package treetest

import (
	"reflect"
	"testing"
	"unsafe"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/btree"
)

// RequireAllFieldsKept fails t unless the empty tree returns an element with all its fields as it was inserted.
func RequireAllFieldsKept[T any](t *testing.T, tree *btree.Tree[T]) {
	var want T
	setAllFields(reflect.ValueOf(&want).Elem(), new(int64))
	btree.ReplaceOrInsert(tree, want)
	got, _ := btree.Min(tree)
	require.Equal(t, want, got, "a field has no column")
}

// setAllFields gives each field of v a value of its own, whose high bits are set.
func setAllFields(v reflect.Value, count *int64) {
	v = reflect.NewAt(v.Type(), unsafe.Pointer(v.UnsafeAddr())).Elem()
	*count++
	switch {
	case v.Kind() == reflect.Struct:
		for _, field := range v.Fields() {
			setAllFields(field, count)
		}
	case v.Kind() == reflect.Array:
		for i := range v.Len() {
			setAllFields(v.Index(i), count)
		}
	case v.CanInt():
		v.SetInt(-*count)
	case v.CanUint():
		v.SetUint(uint64(-*count))
	case v.Kind() == reflect.Bool:
		v.SetBool(true)
	default:
		v.SetString("text")
	}
}
