package remote_test

// Goal: a job that ends a client's process is contained, although the server learns of that only when the lease has ended.

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/remote"
)

// workUntilCrash runs a client until it has started the job "poison", or for life. It reports whether the job has ended the client.
func (s *testServer) workUntilCrash(life time.Duration, queues ...string) bool {
	var dead atomic.Bool
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		if dead.Load() {
			return nil, net.ErrClosed
		}
		return s.Dial(ctx, network, address)
	}
	c, err := remote.Dial(ctx, "site:1", remote.Options{Token: remotetest.Token(s, "worker"), Dialer: dial})
	require.NoError(s, err)
	crash := make(chan struct{})
	closeCrash := sync.OnceFunc(func() { close(crash) })
	handle := func(ctx context.Context, d *bourse.Delivery) error {
		switch string(d.Body) {
		case "poison":
			time.AfterFunc(300*time.Millisecond, closeCrash)
		case "long":
			return brokertest.Takes(ctx, life-time.Second)
		}
		return brokertest.Takes(ctx, 700*time.Millisecond)
	}
	for _, queue := range queues {
		_, err = c.StartWork(ctx, queue, handle, bourse.WorkOptions{Concurrency: 8})
		require.NoError(s, err)
	}
	select {
	case <-crash:
		dead.Store(true)
		s.cut(false)
	case <-time.After(life):
	}
	var closing sync.WaitGroup
	closing.Go(func() { _ = c.Close() }) // a dead client waits in vain for its server
	s.Cleanup(closing.Wait)
	return dead.Load()
}

func TestACrashCountsAlthoughTheDeadlinePassesFirst(t *testing.T) {
	jobs := bourse.JobQueue("q")
	jobs.MaxCrashes = 4
	for _, q := range []bourse.Queue{jobs, {Name: "q"}} {
		t.Run(fmt.Sprint("backoff ", q.Retry.Min), func(t *testing.T) {
			inBubble(t, func(s *testServer) {
				q.AckDeadline = 2 * time.Second
				s.start(q)
				brokertest.Send(s, s.b, "q", "poison")
				brokertest.Backlog(s.T, s.b, 10, bourse.Message{Body: []byte("sound")}, "q")
				var crashes []time.Duration
				for begin := time.Now(); len(crashes) < 30 && s.workUntilCrash(8*time.Minute, "q"); {
					crashes = append(crashes, time.Since(begin))
				}
				if q.MaxCrashes > 0 {
					require.Len(s, crashes, q.MaxCrashes)
					require.Less(s, crashes[1], 4*time.Second, "the first deadline passes as ever")
					require.Greater(s, crashes[3], time.Minute)
				}
				require.Equal(s, []string{"poison"}, bodies(s, s.b, bourse.ParkingQueue))
				require.EqualValues(s, 10, brokertest.Stats(s, s.b, "q").Acked)
			})
		})
	}
}

func TestNothingJoinsASuspectAfterItsCrash(t *testing.T) {
	jobs := bourse.JobQueue("q")
	jobs.MaxCrashes = 4
	for _, q := range []bourse.Queue{jobs, {Name: "q", MaxCrashes: 4}} {
		inBubble(t, func(s *testServer) {
			s.start(q, bourse.Queue{Name: "other"})
			brokertest.Send(s, s.b, "q", "poison", "sound")
			if q.Retry.Min > 0 { // without a backoff the two would run in turn
				brokertest.Send(s, s.b, "other", "long")
			}
			crashes := 0
			for crashes < 30 && s.workUntilCrash(8*time.Minute, "other", "q") {
				crashes++
			}
			require.Equal(s, q.MaxCrashes, crashes)
			require.Equal(s, []string{"poison"}, bodies(s, s.b, bourse.ParkingQueue))
		})
	}
}

func TestMissedDeadlinesOfLivingClientsAreNoCrashes(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "q", AckDeadline: time.Second, Retry: bourse.Backoff{Pauses: []time.Duration{time.Second}}, MaxRetries: 5})
		for _, name := range []string{"a", "b", "c"} {
			brokertest.StartQueues(s.T, s.client(name), map[string]int{"q": 1}, func(context.Context, *bourse.Delivery) error {
				<-time.After(2500 * time.Millisecond) // beyond the time to return
				return context.DeadlineExceeded
			}, bourse.WorkOptions{Concurrency: 2})
		}
		brokertest.Send(s, s.b, "q", "slow")
		brokertest.Elapse(17 * time.Second)
		require.EqualValues(s, 6, brokertest.Stats(s, s.b, "q").TimedOut)
		require.Equal(s, []string{"slow"}, bodies(s, s.b, bourse.ParkingQueue))
		brokertest.Elapse(time.Second) // until the last handler has returned
	})
}
