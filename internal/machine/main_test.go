package machine

import (
	"flag"
	"os"
	"reflect"
	"testing"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/backlog"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// TestMain makes blocks small, but where it matters how large they are.
func TestMain(m *testing.M) {
	testenv.CollectRarely()
	flag.Parse()
	if f := flag.Lookup("test.bench"); f == nil || f.Value.String() == "" {
		backlog.ShrinkBlocks()
		btree.ShrinkBlocks()
	}
	os.Exit(m.Run())
}

// private returns the address of an unexported field of a part, so that a test can inspect it, or put it into a state that no command
// leads to. owner points to a struct, and path names the field, through nested structs and pointers.
func private[T any](owner any, path ...string) *T {
	v := reflect.ValueOf(owner)
	for _, name := range path {
		v = reflect.Indirect(v).FieldByName(name)
	}
	return reflect.NewAt(v.Type(), v.Addr().UnsafePointer()).Interface().(*T)
}
