package pool_test

// The tests of this package drive pools through the public API, on brokers in this process.

import (
	"context"
	"os"
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

var (
	ctx = context.Background()

	open        = brokertest.Open
	onFS        = brokertest.OnFS
	crashed     = brokertest.Crashed
	send        = brokertest.Send
	drain       = brokertest.Drain
	stats       = brokertest.Stats
	bubble      = brokertest.Bubble
	elapse      = brokertest.Elapse
	takes       = brokertest.Takes
	queuesLike  = brokertest.QueuesLike
	backlog     = brokertest.Backlog
	startQueues = brokertest.StartQueues
)

// TestMain makes blocks small, so that short queues have packed ones.
func TestMain(m *testing.M) {
	machine.ShrinkBlocks()
	os.Exit(m.Run())
}

func acks(context.Context, *bourse.Delivery) error { return nil }
