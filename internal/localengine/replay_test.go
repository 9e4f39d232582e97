package localengine

// Goal: a recovery that its caller gives up is no storage fault. Method: a context that ends once the recovery has begun.

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/storage"
)

// endsAfterACheck is a context that ends after the first call of Err.
type endsAfterACheck struct {
	context.Context
	cancel context.CancelFunc
}

func (c endsAfterACheck) Err() error {
	defer c.cancel()
	return c.Context.Err()
}

func TestACancelledReplayIsNoStorageError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		opts := Options{FS: &storage.MemFS{}, SegmentBytes: 64 << 10, MinFreeDisk: -1}
		e, err := Open(t.Context(), "data", opts)
		require.NoError(t, err)
		e.final.persistent = false // A checkpoint at Close would leave nothing to replay.
		log, err := e.Open(t.Context(), 1, new(stateless))
		require.NoError(t, err)
		require.NoError(t, log.Propose(filler(8)))
		synctest.Wait()
		require.NoError(t, e.Close())

		e, err = Open(t.Context(), "data", opts)
		require.NoError(t, err)
		defer e.Close()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		_, err = e.Open(endsAfterACheck{ctx, cancel}, 1, new(stateless))
		require.ErrorIs(t, err, context.Canceled)
		require.NotErrorIs(t, err, engine.ErrStorage)
	})
}
