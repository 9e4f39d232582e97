package machine

import (
	"reflect"
	"slices"
	"testing"
	"unsafe"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
)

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

func requireAllFieldsKept[T any](t *testing.T, tree *btree.Tree[T]) {
	var want T
	setAllFields(reflect.ValueOf(&want).Elem(), new(int64))
	btree.ReplaceOrInsert(tree, want)
	got, _ := btree.Min(tree)
	require.Equal(t, want, got, "a field has no column")
}

func TestPackedTreesKeepAllFields(t *testing.T) {
	requireAllFieldsKept(t, newDelayed())
	requireAllFieldsKept(t, newBackoffs())
	requireAllFieldsKept(t, newNumbers())
	requireAllFieldsKept(t, newOptionals())
	requireAllFieldsKept(t, newExpiring())
	requireAllFieldsKept(t, newMembers())
	requireAllFieldsKept(t, newIDKeys())
	requireAllFieldsKept(t, newTrackedKeys())
	requireAllFieldsKept(t, newIDs())
	requireAllFieldsKept(t, newTracked())
	requireAllFieldsKept(t, newLastErrors())
}

func TestALastErrorKeepsItsText(t *testing.T) {
	part := rapid.StringOfN(rapid.RuneFrom([]rune("abä\x00")), 0, -1, model.MaxNoteBytes/3)
	rapid.Check(t, func(t *rapid.T) {
		prefix, suffix := part.Draw(t, "prefix"), part.Draw(t, "suffix")
		text := prefix + part.Draw(t, "own") + suffix
		require.Equal(t, text, newLastError(1, text, prefix+part.Draw(t, "other")+suffix).text())
	})
}

func TestVisitSorted(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		items := rapid.SliceOfN(rapid.Uint64(), 300, 300).Draw(t, "items")
		want := slices.Sorted(slices.Values(items))
		var got []uint64
		visitSorted(items, func(n *uint64) uint64 { return *n }, func(n *uint64) { got = append(got, *n) })
		require.Equal(t, want, got)
	})
}
