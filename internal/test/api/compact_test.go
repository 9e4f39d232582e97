package api_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

// Goal: Compact shrinks a directory while the broker keeps working, loses nothing if it is interrupted, and ends when it is cancelled.
// Method: publishers and consumers run meanwhile, and the directory is checked after reopening. Each call of the file system fails in turn.
// The tests of package storage cover the log alone.

func TestCompact(t *testing.T) {
	noLeaks(t)
	fs := new(storage.MemFS)
	b, err := openFault(fs, "data")
	require.NoError(t, err)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}, bourse.Queue{Name: "beside"}))
	stay := brokertest.Leave(t, b, 600, 3)
	var published []string
	stop := make(chan struct{})
	publishing := make(chan struct{})
	began := sync.OnceFunc(func() { close(publishing) })
	var all sync.WaitGroup
	all.Go(func() { // ends by stop
		defer began()
		for i := 0; ; i++ {
			select {
			case <-stop:
				return
			default:
			}
			id := fmt.Sprint("b", i)
			if err := b.Publish(ctx, bourse.Message{RoutingKey: "beside", ID: id, Body: make([]byte, 500)}); err != nil {
				t.Error(err)
				return
			}
			published = append(published, id)
			began()
		}
	})
	<-publishing
	for range 2 { // two at once
		all.Go(func() {
			for range 3 {
				if err := b.Compact(ctx); err != nil {
					t.Error(err)
				}
			}
		})
	}
	require.NoError(t, b.Compact(ctx))
	close(stop)
	all.Wait()
	_, err = b.Purge(ctx, "beside")
	require.NoError(t, err)
	require.NoError(t, b.Compact(ctx))
	require.Equal(t, stay, brokertest.IDs(t, b, "q"))
	require.NoError(t, b.Close())
	require.ErrorIs(t, b.Compact(ctx), bourse.ErrClosed)

	require.Less(t, fs.Used(), int64(len(stay)*1100*9/8+(64<<10))) // segments of 64 KiB
	b, err = openFault(fs, "data")
	require.NoError(t, err)
	require.Equal(t, stay, brokertest.IDs(t, b, "q"))
	d, err := b.Get(ctx, "q")
	require.NoError(t, err)
	require.Len(t, d.Body, 1000)
	require.NotEmpty(t, published)
	require.NoError(t, b.Close())
}

// A long backlog is freed in steps, after the call that has removed it.
func TestCompactRightAfterALongBacklogIsRemoved(t *testing.T) {
	testenv.NotQuick(t)
	for name, remove := range map[string]func(*bourse.Broker) error{
		"delete": func(b *bourse.Broker) error { return b.Delete(ctx, bourse.Queue{Name: "q"}) },
		"purge": func(b *bourse.Broker) error {
			_, err := b.Purge(ctx, "q")
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			fs := new(storage.MemFS)
			b, err := openFault(fs, "data")
			require.NoError(t, err)
			require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
			for range 40 {
				require.NoError(t, b.PublishBatch(ctx, slices.Repeat([]bourse.Message{{RoutingKey: "q"}}, 1000)))
			}
			require.NoError(t, remove(b))
			require.NoError(t, b.Compact(ctx))
			require.NoError(t, b.Close())
			require.Less(t, fs.Used(), int64(128<<10)) // two segments
		})
	}
}

func TestCompactRefused(t *testing.T) {
	b, err := openFault(new(storage.MemFS), "data")
	require.NoError(t, err)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
	brokertest.Leave(t, b, 100, 2)
	gone, cancel := context.WithCancel(ctx)
	cancel()
	require.ErrorIs(t, b.Compact(gone), context.Canceled)
	require.NoError(t, b.Close())
}
