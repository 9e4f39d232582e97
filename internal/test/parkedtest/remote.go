package parkedtest

import (
	"context"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/remote"
)

// Remote has the ways of a client of package remote.
var Remote = []Way{
	client("Browse", Own, func(s *Site, b *bourse.Broker) {
		for _, limit := range []int{0, 2} {
			var ids []string
			for m, err := range b.Browse(s.Ctx, Queue, bourse.BrowseOptions{Limit: limit}) {
				require.NoError(s, err)
				ids = append(ids, m.ID)
			}
			require.Equal(s, Own[:3-limit/2], ids)
		}
	}),
	client("Arrivals", Own, func(s *Site, b *bourse.Broker) {
		a, err := b.Arrivals(s.Ctx, Queue, "", bourse.MaxArrivals)
		require.NoError(s, err)
		require.Len(s, a.Messages, len(Own))
	}),
	client("one message", Own, oneMessage),
	client("Jobs", Own, jobs),
	client("the whole queue", Own, wholeQueue),
	client("Replay", Own[2:], func(s *Site, b *bourse.Broker) {
		done, err := b.Replay(s.Ctx, Queue, bourse.ReplayOptions{})
		require.NoError(s, err)
		require.Equal(s, bourse.Replayed{Moved: 2, Skipped: 1}, done)
	}),
	client("Purge", nil, func(s *Site, b *bourse.Broker) {
		n, err := b.Purge(s.Ctx, Queue)
		require.NoError(s, err)
		require.Equal(s, len(Own), n)
	}),
	client("Get", Own[1:], func(s *Site, b *bourse.Broker) {
		d, err := b.Get(s.Ctx, Queue)
		require.NoError(s, err)
		require.NoError(s, d.AckSync(s.Ctx))
		for range 2 {
			_, err = b.Get(s.Ctx, Queue)
			s.denied(err)
		}
	}),
	client("Subscribe", Own[1:], func(s *Site, b *bourse.Broker) { subscribe(s, b, bourse.SubscribeOptions{}) }),
	client("AutoAck", Own[1:], func(s *Site, b *bourse.Broker) { subscribe(s, b, bourse.SubscribeOptions{AutoAck: true}) }),
	client("Subscribe and Close", Own, func(s *Site, b *bourse.Broker) {
		sub, err := b.Subscribe(s.Ctx, Queue, bourse.SubscribeOptions{})
		require.NoError(s, err)
		require.NoError(s, sub.Close())
	}),
	client("Work", Own[1:], func(s *Site, b *bourse.Broker) {
		var handled atomic.Int32
		handle := func(context.Context, *bourse.Delivery) error {
			handled.Add(1)
			return nil
		}
		s.denied(b.Work(s.Ctx, Queue, handle, bourse.WorkOptions{Concurrency: 4}))
		s.denied(b.Work(s.Ctx, Queue, handle, bourse.WorkOptions{}))
		s.denied(b.WorkOne(s.Ctx, Queue, handle, bourse.WorkOptions{}))
		require.EqualValues(s, 1, handled.Load())
	}),
	client("HandleMany", Own[1:], func(s *Site, b *bourse.Broker) {
		many := kind.HandleMany(bourse.Many{Wait: time.Millisecond}, func(context.Context, []bourse.Job[string]) error { return nil })
		s.denied(b.Work(s.Ctx, Queue, bourse.Mux(many), bourse.WorkOptions{}))
	}),
	{Name: "remote/one question for each queue", Left: Own, Try: func(s *Site) {
		var asked atomic.Int32
		b := s.dial(func(queue string) bool {
			if queue == "mail" {
				asked.Add(1)
			}
			return Reads(queue)
		})
		for _, err := range b.Browse(s.Ctx, Queue, bourse.BrowseOptions{}) {
			require.NoError(s, err)
		}
		require.EqualValues(s, 1, asked.Load())
	}},
	{Name: "remote/Purge with all declared queues", Try: func(s *Site) {
		n, err := s.dial(func(queue string) bool { return queue != "gone" }).Purge(s.Ctx, Queue)
		require.NoError(s, err)
		require.Equal(s, 5, n)
		s.Hidden = s.Hidden[2:]
	}},
}

func client(name string, left []string, try func(*Site, *bourse.Broker)) Way {
	return Way{Name: "remote/" + name, Left: left, Try: func(s *Site) { try(s, s.Client()) }}
}

// Client returns a client of Served with the permission Reads.
func (s *Site) Client() *bourse.Broker { return s.dial(Reads) }

func (s *Site) dial(reads func(string) bool) *bourse.Broker {
	_, pipes := s.serve(reads)
	return s.dialWith(pipes.Dial)
}

func (s *Site) serve(reads func(string) bool) (*remote.Server, *remotetest.Pipes) {
	authorize := func(a remote.Access) bool { return a.Action != remote.Consume || reads(a.Queue) }
	server, err := remote.NewServer(s.Served, remote.ServerOptions{Secret: remotetest.Secret, Authorize: authorize})
	require.NoError(s, err)
	pipes := remotetest.NewPipes()
	go func() { _ = server.Serve(pipes) }() // ends with Shutdown, which waits for it
	s.Cleanup(func() { require.NoError(s, server.Shutdown(context.Background())) })
	return server, pipes
}

func (s *Site) dialWith(dialer func(context.Context, string, string) (net.Conn, error)) *bourse.Broker {
	b, err := remote.Dial(s.Ctx, "pipes:1", remote.Options{Token: remotetest.Token(s, "clerk"), Dialer: dialer})
	require.NoError(s, err)
	s.Cleanup(func() { require.NoError(s, b.Close()) })
	return b
}

// Claims has the ways of a client that takes a delivery to its next server. Served must not be a client.
var Claims = []Way{
	{Name: "remote/claim", Left: Own[1:], Try: func(s *Site) { require.NoError(s, ackAtNextServer(s, Reads)) }},
	{Name: "remote/claim without the permission", Left: Own, Try: func(s *Site) {
		require.Error(s, ackAtNextServer(s, func(queue string) bool { return queue == Queue }))
	}},
}

func ackAtNextServer(s *Site, readsThere func(string) bool) error {
	first, toFirst := s.serve(Reads)
	_, toSecond := s.serve(readsThere)
	b := s.dialWith(func(ctx context.Context, network, address string) (net.Conn, error) {
		if conn, err := toFirst.Dial(ctx, network, address); err == nil {
			return conn, nil
		}
		return toSecond.Dial(ctx, network, address)
	})
	sub, err := b.Subscribe(s.Ctx, Queue, bourse.SubscribeOptions{Prefetch: 1})
	require.NoError(s, err)
	defer func() { _ = sub.Close() }()
	d, err := sub.Next(s.Ctx)
	require.NoError(s, err)
	require.NoError(s, first.Shutdown(s.Ctx))
	return d.AckSync(s.Ctx)
}

func (s *Site) denied(err error) {
	s.Helper()
	require.ErrorIs(s, err, remote.ErrDenied)
	s.NoSecret(err)
}

func oneMessage(s *Site, b *bourse.Broker) {
	errorOf := func(_ any, err error) error { return err }
	for _, m := range s.Hidden {
		l, err := bourse.ParseLocator(Queue, m.Locator.Token())
		require.NoError(s, err)
		for call, err := range map[string]error{
			"Peek": errorOf(b.Peek(s.Ctx, l)), "Job": errorOf(b.Job(s.Ctx, Queue, m.ID)),
			"Cancel": b.Cancel(s.Ctx, l), "AbortMessage": b.AbortMessage(s.Ctx, l), "Abort": b.Abort(s.Ctx, Queue, m.ID),
			"Promote": b.Promote(s.Ctx, l), "SetPriority": b.SetPriority(s.Ctx, l, 0),
			"Reschedule": b.Reschedule(s.Ctx, Queue, m.ID, m.EnqueuedAt.Add(time.Hour)),
			"Edit":       b.Edit(s.Ctx, l, func(*bourse.Message) error { return nil }),
			"Only":       errorOf(b.Replay(s.Ctx, Queue, bourse.ReplayOptions{Only: l})),
		} {
			require.ErrorIs(s, err, bourse.ErrNotFound, "%s of %s", call, m.ID)
		}
		// The server must not rely on the client to look first.
		server, at := backend.PartsOf(b).Backend, backend.Revision{Locator: backend.LocatorOf(l)}
		require.ErrorIs(s, errorOf(server.Replace(s.Ctx, at)), bourse.ErrNotFound)
		outcomes, err := server.Replay(s.Ctx, []backend.Revision{at})
		require.NoError(s, err)
		require.Equal(s, []backend.ReplayOutcome{{Skipped: true}}, outcomes)
	}
	own, err := inspect.Find(s.Ctx, b, Queue, Own[1])
	require.NoError(s, err)
	require.NoError(s, b.Edit(s.Ctx, own.Locator, func(*bourse.Message) error { return nil }))
}

func jobs(s *Site, b *bourse.Broker) {
	find := func(q bourse.JobQuery) (ids []string) {
		q.Queues = []string{Queue}
		for more := true; more; more = q.After != "" {
			page, err := b.Jobs(s.Ctx, q)
			require.NoError(s, err)
			for _, j := range page.Jobs {
				ids = append(ids, j.ID)
			}
			q.After = page.Next
		}
		return ids
	}
	require.Equal(s, Own, find(bourse.JobQuery{}))
	require.Equal(s, Own, find(bourse.JobQuery{Limit: 1}))
	require.Equal(s, Own[1:2], find(bourse.JobQuery{Error: "of own-2"}))
	require.Equal(s, Own[2:], find(bourse.JobQuery{ID: Own[2]}))

	// Neither figures nor cursors may tell a right guess from a wrong one.
	for _, count := range []bool{false, true} {
		guess := func(text string) backend.FoundJobs {
			found, err := backend.PartsOf(b).Backend.SearchJobs(s.Ctx, backend.JobSearch{
				Queue: Queue, DeadLetters: true, Filter: backend.JobFilter{Text: text}, Limit: 1, Scan: 100, Count: count,
			})
			require.NoError(s, err)
			return found
		}
		require.Equal(s, guess("wrong"), guess("secret"))
		require.NotEqual(s, guess("wrong"), guess("own"))
	}
}

func wholeQueue(s *Site, b *bourse.Broker) {
	s.group = "secret-group"
	s.send("secret-in-group", "payroll", "payroll")
	_, s.Hidden = s.browse()
	_, err := b.LargestGroups(s.Ctx, Queue, 10)
	s.denied(err)
	_, err = b.ConfiguredGroups(s.Ctx, Queue, "", 10)
	s.denied(err)
	_, err = b.GroupStats(s.Ctx, Queue, "guess")
	s.denied(err)
	s.denied(b.Update(s.Ctx, bourse.Queue{Name: Queue, TTL: time.Millisecond}))
	stats, err := b.QueueStatsContext(s.Ctx, Queue)
	require.NoError(s, err)
	s.NoSecret(stats)
}

// subscribe expects the refusal behind the first message, which it can still ack. A second subscription meets the hidden message first.
func subscribe(s *Site, b *bourse.Broker, opts bourse.SubscribeOptions) {
	for _, before := range [][]string{Own[:1], nil} {
		sub, err := b.Subscribe(s.Ctx, Queue, opts)
		require.NoError(s, err)
		var got []*bourse.Delivery
		for d, err := range sub.All(s.Ctx) {
			if err != nil {
				s.denied(err)
				break
			}
			require.True(s, slices.Contains(before, d.ID), d.ID)
			got = append(got, d)
		}
		require.Len(s, got, len(before))
		if len(got) > 0 && !opts.AutoAck {
			require.NoError(s, got[0].AckSync(s.Ctx))
		}
		_, err = sub.Next(s.Ctx)
		s.denied(err)
		s.denied(sub.Err())
	}
}
