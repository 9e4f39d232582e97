package remote_test

// Goal: the state that belongs to one client works as documented: its entry in Stats, its exclusive queues, and its backups.

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/remote"
)

func TestClientsAreVisible(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "q"})
		c := s.client("mailer")
		brokertest.Send(s, c, "q", "a", "b", "c")
		sub := brokertest.Consume(s, c, "q", 2)
		all := inspect.Stats(t, s.b).Clients
		require.Len(s, all, 1)
		got := all[0]
		require.Equal(s, []any{"mailer", os.Getpid(), filepath.Base(os.Args[0]), true},
			[]any{got.Name, got.PID, got.Program, got.Connected})
		require.Equal(s, []uint64{3, 2}, []uint64{got.Published, got.Delivered})
		require.Equal(s, []bourse.ClientConsumer{{ID: sub.ID(), Queue: "q", Prefetch: 2, Unacked: 2}}, got.Consumers)
		require.Equal(s, got.ID, inspect.Stats(t, c).Clients[0].ID)

		heal := s.cut(true)
		synctest.Wait()
		require.False(s, inspect.Stats(t, s.b).Clients[0].Connected)
		heal()
		require.NoError(s, c.Close())
		require.Empty(s, inspect.Stats(t, s.b).Clients)
	})
}

func TestAnExclusiveQueueBelongsToItsClient(t *testing.T) {
	inBubble(t, func(s *testServer) {
		servers, replies := bourse.Queue{Name: "server's", Transient: true, Exclusive: true}, bourse.Queue{Name: "replies"}
		replies.Transient = true
		replies.Exclusive = true
		s.start(servers)
		owner, other := s.client("owner"), s.client("other")
		require.NoError(s, owner.Declare(ctx, replies))
		require.NoError(s, owner.Declare(ctx, replies))
		require.Len(s, inspect.Declarations(t, owner), 1)
		require.Empty(s, inspect.Declarations(t, other))
		for _, q := range []bourse.Queue{servers, replies} {
			require.ErrorIs(s, other.Declare(ctx, q), bourse.ErrLocked)
			require.ErrorIs(s, other.Delete(ctx, q), bourse.ErrLocked)
			_, err := other.Subscribe(ctx, q.Name, bourse.SubscribeOptions{})
			require.ErrorIs(s, err, bourse.ErrLocked)
		}
		brokertest.Send(s, other, "replies", "reply")
		require.Equal(s, []string{"reply"}, brokertest.Drain(s, owner, "replies"))
		require.NoError(s, owner.Close())
		_, there := inspect.Queue(t, other, "replies")
		require.False(s, there)
	})
}

// The client gives up its session before the server does, and reconnects while the server still has the queue.
func TestAnExclusiveQueueCanBeDeclaredAgainAtOnce(t *testing.T) {
	inBubble(t, func(s *testServer) {
		slow, connects := make(chan struct{}), 0
		s.opts.Authorize = func(a remote.Access) bool { // a publish keeps the old session from ending for a moment
			if a.Action == remote.Publish {
				<-slow
			} else if a.Action == remote.Connect {
				connects++
				if connects == 2 {
					time.AfterFunc(time.Second, func() { close(slow) })
				}
			}
			return true
		}
		s.start()
		c, replies := s.client("c"), bourse.Queue{Name: "replies", Transient: true, Exclusive: true}
		require.NoError(s, c.Declare(ctx, replies))
		sub := brokertest.Consume(s, c, "replies", 1)
		c.PublishAsync(ctx, message("elsewhere", 0))
		synctest.Wait()
		heal := s.cut(true)
		_, err := sub.Next(ctx)
		require.ErrorIs(s, err, remote.ErrDisconnected)
		heal()
		require.NoError(s, c.Declare(ctx, replies))
		<-time.After(time.Minute)
		brokertest.Send(s, s.b, "replies", "reply")
		require.Equal(s, []string{"reply"}, brokertest.Drain(s, c, "replies"))
	})
}

func TestBackupAndCompactRunAtTheServer(t *testing.T) {
	b := brokertest.Open(t, bourse.Options{Dir: t.TempDir(), Compression: bourse.CompressOff}, bourse.Queue{Name: "q"})
	c := remotetest.Dial(t, remotetest.Serve(t, b, remote.ServerOptions{}))
	large := string(bytes.Repeat([]byte("several pieces "), 50_000))
	brokertest.Send(t, c, "q", "small", large)
	require.NoError(t, c.Compact(ctx))
	for range 10 { // more than may run at a time, so each must have been released
		require.ErrorIs(t, c.Backup(ctx, failingWriter{}), os.ErrClosed)
	}
	var archive bytes.Buffer
	require.NoError(t, c.Backup(ctx, &archive))
	dir := t.TempDir()
	require.NoError(t, bourse.Restore(dir, &archive))
	require.Equal(t, []string{"small", large}, bodies(t, brokertest.Open(t, bourse.Options{Dir: dir}), "q"))
}

type failingWriter struct{}

func (failingWriter) Write([]byte) (int, error) { return 0, os.ErrClosed }
