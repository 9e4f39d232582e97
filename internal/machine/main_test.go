package machine

import (
	"flag"
	"os"
	"testing"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/machine/backlog"
)

// TestMain makes blocks small, but where it matters how large they are.
func TestMain(m *testing.M) {
	flag.Parse()
	if f := flag.Lookup("test.bench"); f == nil || f.Value.String() == "" {
		backlog.ShrinkBlocks()
		btree.ShrinkBlocks()
	}
	os.Exit(m.Run())
}
