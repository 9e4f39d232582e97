package suites_test

// This file has short names for the helpers of package brokertest. It also makes blocks small, except where their size matters.

import (
	"context"
	"flag"
	"os"
	"testing"

	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// goldenDir has the directories that releases have left, see internal/test/api/golden_test.go.
const goldenDir = "../../../testdata/golden"

var (
	ctx = context.Background()

	newClock  = brokertest.NewClock
	advance   = brokertest.Advance
	barrier   = brokertest.Barrier
	noLeaks   = testenv.NoLeaks
	open      = brokertest.Open
	onFS      = brokertest.OnFS
	crashed   = brokertest.Crashed
	send      = brokertest.Send
	consume   = brokertest.Consume
	next      = brokertest.Next
	nothing   = brokertest.Nothing
	drain     = brokertest.Drain
	stats     = brokertest.Stats
	openFault = brokertest.OpenSmall
	fillUp    = brokertest.FillUp
	flip      = brokertest.Flip
	stored    = brokertest.Stored
	settled   = brokertest.Settled
)

func TestMain(m *testing.M) {
	testenv.CollectRarely()
	flag.Parse()
	if f := flag.Lookup("backlog"); f == nil || f.Value.String() == "0" { // it is for Linux only
		machine.ShrinkBlocks()
	}
	os.Exit(m.Run())
}
