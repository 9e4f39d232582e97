package bourse_test

// The helpers for tests in synctest bubbles. The tests of internal/pool use them too.

import "github.com/boursemq/bourse/internal/test/brokertest"

var (
	bubble      = brokertest.Bubble
	elapse      = brokertest.Elapse
	takes       = brokertest.Takes
	queuesLike  = brokertest.QueuesLike
	backlog     = brokertest.Backlog
	startQueues = brokertest.StartQueues
)
