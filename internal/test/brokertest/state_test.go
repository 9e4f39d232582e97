//go:build ci || long

package brokertest_test

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/storage"
)

// halting is an engine that can hold back the broker's own commands, such as ticks. While stopped is set, they wait until later is closed.
type halting struct {
	bourse.Engine
	stopped atomic.Bool
	later   chan struct{}
}

func (e *halting) Open(ctx context.Context, logNumber uint64, m logapi.Machine) (logapi.Log, error) {
	log, err := e.Engine.Open(ctx, logNumber, m)
	return haltingLog{log, e}, err
}

type haltingLog struct {
	logapi.Log
	e *halting
}

func (l haltingLog) Propose(p logapi.Proposal) error {
	if l.e.stopped.Load() && !p.Durable() {
		<-l.e.later
	}
	return l.Log.Propose(p)
}

// If a log ends right after a purge of many messages, it still counts their references.
func TestRecoverAfterPurge(t *testing.T) {
	const n = 10_000
	fs := &storage.MemFS{}
	e := &halting{Engine: brokertest.OnFS(t, fs), later: make(chan struct{})}
	b := brokertest.Open(t, bourse.Options{Engine: e}, bourse.Queue{Name: "jobs"})
	defer close(e.later)
	batch := make([]bourse.Message, n)
	for i := range batch {
		batch[i].RoutingKey = "jobs"
	}
	require.NoError(t, b.PublishBatch(t.Context(), batch))
	e.stopped.Store(true)
	purged, err := b.Purge(t.Context(), "jobs")
	require.NoError(t, err)
	require.Equal(t, n, purged)
	m, err := brokertest.Recover("data", bourse.LocalOptions{FS: brokertest.Crashed(fs), SegmentBytes: 64 << 10})
	require.NoError(t, err)
	require.Positive(t, m.PendingFrees(), "nothing is left to count")
}
