package remote_test

// Goal: a client notices another broker behind its address, and nothing that it holds acts on that broker. Method: the test server, whose
// disk is replaced while it is down. The new data has the same ids and sequence numbers as the old.

import (
	"bytes"
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/storage"
)

func TestAnotherBrokerGetsNothingOfTheOldOne(t *testing.T) {
	q := bourse.Queue{Name: "q", Status: bourse.StatusMemory{Window: time.Hour}}
	fill := func(s *testServer) {
		for _, id := range []string{"running", "waiting"} {
			require.NoError(s, s.b.Publish(ctx, bourse.Message{RoutingKey: "q", ID: id}))
		}
	}
	replacements := map[string]func(s *testServer) *storage.MemFS{
		"emptied": func(*testServer) *storage.MemFS { return new(storage.MemFS) },
		"restored": func(s *testServer) *storage.MemFS {
			var backup bytes.Buffer
			require.NoError(s, s.b.Backup(ctx, &backup))
			disk := new(storage.MemFS)
			require.NoError(s, storage.Restore(disk, "data", &backup))
			return disk
		},
		"copied while it ran": func(s *testServer) *storage.MemFS { return brokertest.Crashed(s.disk) },
		"copied between two runs": func(s *testServer) *storage.MemFS {
			s.stop()
			defer s.start()
			return brokertest.Crashed(s.disk)
		},
	}
	for name, replacement := range replacements {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(s *testServer) {
				s.start(q, bourse.Queue{Name: "out"})
				disk := replacement(s)
				fill(s)
				c := s.client("c")
				j := <-startJobs(s.T, c, "q", bourse.WorkOptions{})
				found, err := inspect.Find(ctx, c, "q", "waiting")
				require.NoError(s, err)
				parsed, err := bourse.ParseLocator("q", found.Token())
				require.NoError(s, err)
				errs := make(chan error, 2)
				go func() { _, err := c.Wait(ctx, "q", "waiting"); errs <- err }() // awaited below
				brokertest.Elapse(time.Second)
				s.crash()
				go func() { _, err := c.Purge(ctx, "q"); errs <- err }() // awaited below
				confirm := c.PublishAsync(ctx, bourse.Message{RoutingKey: "out"})
				brokertest.Elapse(time.Second)
				s.disk = disk
				s.start(q, bourse.Queue{Name: "out"})
				fill(s)
				require.NoError(s, confirm.Wait(ctx))

				for _, err := range []error{<-errs, <-errs, context.Cause(j.ctx), c.Cancel(ctx, found.Locator), c.Cancel(ctx, parsed)} {
					require.ErrorIs(s, err, remote.ErrOtherBroker)
				}
				require.Len(s, bodies(s, c, "q"), 2)
				require.Contains(s, c.Health().BrokerChanged, "another broker")
				require.True(s, c.Health().Ready)
				found, err = inspect.Find(ctx, c, "q", "waiting")
				require.NoError(s, err)
				require.NoError(s, c.Cancel(ctx, found.Locator))
			})
		})
	}
}

func TestABrokerKeepsItsIdentity(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "q"})
		c := s.client("c")
		brokertest.Send(s, c, "q", "job")
		found, err := inspect.Find(ctx, c, "q", firstID(s))
		require.NoError(s, err)
		for _, stop := range []func(*testServer){(*testServer).stop, (*testServer).crash, (*testServer).powerCut} {
			require.NoError(s, c.Compact(ctx))
			brokertest.Send(s, c, "q", "more")
			brokertest.Elapse(lease)
			stop(s)
			s.start()
			stop(s) // a run that the client does not see
			s.start()
			_, err := c.Peek(ctx, found.Locator)
			require.NoError(s, err)
		}
		require.Empty(s, c.Health().BrokerChanged)
	})
}

// firstID returns the ID of the first message in q.
func firstID(s *testServer) string {
	all, err := brokertest.Browse(s.b, "q")
	require.NoError(s, err)
	return all[0].ID
}
