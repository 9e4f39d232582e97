package embedded

import (
	"os"
	"testing"

	"github.com/boursemq/bourse/internal/machine"
)

// TestMain makes blocks small, so that short tests fill many.
func TestMain(m *testing.M) {
	machine.ShrinkBlocks()
	os.Exit(m.Run())
}
