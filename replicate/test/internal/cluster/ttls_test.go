package cluster

import (
	"testing"
	"time"

	"github.com/boursemq/bourse/internal/test/jobtest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// A proxy learns from the feed of a host when a prefetched message is stale.
func TestTTLsAcrossStates(t *testing.T) {
	t.Parallel()
	const ttl = 40 * time.Second
	t.Run("hosts", func(t *testing.T) {
		testenv.NotQuick(t)
		simulate(t, func(t *testing.T) { jobtest.CrossTTLs(t, ttl, workerNode(t)) })
	})
	simulateCase(t, "a proxy", func(t *testing.T) {
		proxy := startProxies(t)[0]
		jobtest.CrossTTLs(t, ttl, func() jobtest.Process { return jobtest.Process{Broker: proxy} })
	})
}
