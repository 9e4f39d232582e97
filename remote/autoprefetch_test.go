package remote_test

// Goal: WorkOptions.AutoPrefetch saves the round trip, and looks no further ahead than that takes. Method: a client in a synctest bubble,
// whose connection has a latency. Handlers take virtual time, so all times are exact.

import (
	"context"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/remote"
)

// commit is the round trip of a distant client. It stands for an fsync of 2 ms, and four hops of 0.5 ms.
const commit = 4 * time.Millisecond

// laggingConn delays what a client writes, without limiting its throughput.
type laggingConn struct {
	net.Conn
	lag     *atomic.Int64
	pending chan laggingWrite
	closed  chan struct{}
	once    sync.Once
}

type laggingWrite struct {
	data []byte
	due  time.Time
}

func (c *laggingConn) Write(p []byte) (int, error) {
	select {
	case c.pending <- laggingWrite{slices.Clone(p), time.Now().Add(time.Duration(c.lag.Load()))}:
		return len(p), nil
	case <-c.closed:
		return 0, net.ErrClosed
	}
}

func (c *laggingConn) forward() {
	for {
		select {
		case w := <-c.pending:
			_ = brokertest.Takes(ctx, time.Until(w.due))
			_, _ = c.Conn.Write(w.data) // the reader gets the error too
		case <-c.closed:
			return
		}
	}
}

func (c *laggingConn) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

// distantWork is a Work with AutoPrefetch on a distant client. The body of a job says how long it takes, and its ID is its number.
type distantWork struct {
	s      *testServer
	lag    atomic.Int64
	stop   context.CancelFunc
	worker *bourse.Worker

	mu      sync.Mutex
	started []*bourse.Delivery
}

func (s *testServer) distantWork(weights map[string]int, opts bourse.WorkOptions) *distantWork {
	w := &distantWork{s: s}
	w.lag.Store(int64(commit))
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		raw, err := s.Dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		c := &laggingConn{Conn: raw, lag: &w.lag, pending: make(chan laggingWrite, 1<<12), closed: make(chan struct{})}
		go c.forward() // ends with the connection
		return c, nil
	}
	b, err := remote.Dial(ctx, "site:1", remote.Options{Token: remotetest.Token(s, "distant"), Dialer: dial})
	require.NoError(s, err)
	s.Cleanup(func() {
		w.stop()
		_ = b.Close()
		brokertest.Elapse(time.Minute) // for the writes that are still on their way
	})
	var working context.Context
	working, w.stop = context.WithCancel(ctx)
	opts.AutoPrefetch = true
	w.worker, err = b.StartWorkQueues(working, weights, func(ctx context.Context, d *bourse.Delivery) error {
		w.mu.Lock()
		w.started = append(w.started, d)
		w.mu.Unlock()
		takes, _ := time.ParseDuration(string(d.Body)) // any other body takes no time
		return brokertest.Takes(ctx, takes)
	}, opts)
	require.NoError(s, err)
	return w
}

var onlyQ = map[string]int{"q": 1}

func (w *distantWork) jobs() []*bourse.Delivery {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.started)
}

// commitsUntil returns how many commits pass until n jobs have started.
func (w *distantWork) commitsUntil(n int) (commits int) {
	for ; len(w.jobs()) < n; commits++ {
		require.Less(w.s, commits, 3000, "only %d of %d jobs have started", len(w.jobs()), n)
		brokertest.Elapse(commit)
	}
	return commits
}

// mostUnacked returns the highest number of unacked jobs of "q" during d.
func (w *distantWork) mostUnacked(d time.Duration) (most int) {
	for end := time.Now().Add(d); time.Now().Before(end); brokertest.Elapse(max(d/200, commit/4)) {
		most = max(most, w.s.stats("q").Unacked)
	}
	return most
}

func (w *distantWork) requireOrder() {
	for i, d := range w.jobs() {
		require.Equal(w.s, strconv.Itoa(i), d.ID)
		require.Zero(w.s, d.Failures)
	}
}

func (s *testServer) stats(queue string) bourse.QueueStats { return brokertest.Stats(s, s.b, queue) }

// fill publishes n copies of m, whose IDs continue the numbers of the queue.
func (s *testServer) fill(queue string, n int, m bourse.Message) {
	stats := s.stats(queue)
	ms := slices.Repeat([]bourse.Message{m}, n)
	for i := range ms {
		ms[i].RoutingKey = queue
		ms[i].ID = strconv.Itoa(stats.Ready + stats.Unacked + int(stats.Acked) + i)
		if m.GroupID != "" {
			ms[i].GroupID = strconv.Itoa(i % 50)
		}
	}
	require.NoError(s, s.b.PublishBatch(ctx, ms))
}

func taking(d time.Duration) bourse.Message { return bourse.Message{Body: []byte(d.String())} }

func TestAutoPrefetchSavesTheRoundTrip(t *testing.T) {
	const jobs = 600
	for name, c := range map[string]struct {
		queue   bourse.Queue
		message bourse.Message
		opts    bourse.WorkOptions
		commits int // without a lookahead, one for each job and handler
	}{
		"one handler":     {commits: 20},
		"eight handlers":  {opts: bourse.WorkOptions{Concurrency: 8, AutoExtend: true, Priority: 1}, commits: 15},
		"shards":          {queue: bourse.Queue{Shards: 16}, commits: 30},
		"transient":       {message: bourse.Message{Transient: true}, commits: 25},
		"transient queue": {queue: bourse.Queue{Transient: true}, commits: 20},
		"single active":   {queue: bourse.Queue{SingleActiveConsumer: true}, commits: 20},
		"50 groups":       {message: bourse.Message{GroupID: "any"}, commits: 30},
		"sharded groups":  {queue: bourse.Queue{Shards: 2}, message: bourse.Message{GroupID: "any"}, commits: 50},
		"a rate":          {queue: bourse.Queue{Rate: bourse.Rate{Deliveries: 20, Per: commit, Burst: 20}}, commits: 45},
		"short jobs":      {message: taking(commit / 10), commits: 75},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(s *testServer) {
				c.queue.Name = "q"
				s.start(c.queue)
				s.fill("q", jobs, c.message)
				commits := s.distantWork(onlyQ, c.opts).commitsUntil(jobs)
				s.Log(commits, "commits")
				require.LessOrEqual(s, commits, c.commits)
				brokertest.Elapse(time.Second)
				stats := s.stats("q")
				require.EqualValues(s, jobs, stats.Acked)
				require.Less(s, stats.Released, uint64(20), "only the excess of the start is requeued")

				written := inspect.Stats(t, s.b).Storage.Records
				brokertest.Elapse(time.Minute)
				require.Equal(s, written, inspect.Stats(t, s.b).Storage.Records, "an idle Work writes nothing")
			})
		})
	}
}

// The acks of the first jobs are spread over a round trip, and each brings the next job. So the handlers are never all busy at once.
func TestAutoPrefetchStartsWhileHandlersAreFree(t *testing.T) {
	inBubble(t, func(s *testServer) {
		const handlers, jobs = 8, 600
		s.start(bourse.Queue{Name: "q"})
		w := s.distantWork(onlyQ, bourse.WorkOptions{Concurrency: handlers})
		for range handlers {
			brokertest.Elapse(commit / handlers)
			s.fill("q", 1, bourse.Message{})
		}
		s.fill("q", jobs-handlers, bourse.Message{})
		require.LessOrEqual(s, w.commitsUntil(jobs), 15)
	})
}

func TestAutoPrefetchLooksOneCommitAhead(t *testing.T) {
	for name, c := range map[string]struct {
		takes           time.Duration
		handlers, ahead int
	}{
		"ten jobs in a commit": {commit / 10, 1, 10},
		"four handlers":        {commit / 2, 4, 8},
		"long jobs":            {3 * commit, 16, 0},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(s *testServer) {
				s.start(bourse.Queue{Name: "q"})
				s.fill("q", 400, taking(c.takes))
				most := s.distantWork(onlyQ, bourse.WorkOptions{Concurrency: c.handlers}).mostUnacked(30 * commit)
				require.InDelta(s, c.handlers+c.ahead, most, float64(c.ahead)/4)
				require.Zero(s, s.stats("q").Released)
			})
		})
	}
	t.Run("large bodies", func(t *testing.T) {
		inBubble(t, func(s *testServer) {
			s.start(bourse.Queue{Name: "q", Transient: true})
			s.fill("q", 100, bourse.Message{})
			s.fill("q", 8, bourse.Message{Body: make([]byte, model.MaxLookaheadBytes/4)})
			w := s.distantWork(onlyQ, bourse.WorkOptions{})
			for len(w.jobs()) < 108 {
				stats := s.stats("q")
				require.LessOrEqual(s, 8-min(stats.Ready, 8)-max(int(stats.Acked)-100, 0), 4)
				brokertest.Elapse(commit / 2)
			}
		})
	})
	t.Run("after an outage", func(t *testing.T) {
		inBubble(t, func(s *testServer) {
			s.start(bourse.Queue{Name: "q"})
			s.fill("q", 100, taking(5*commit))
			w := s.distantWork(onlyQ, bourse.WorkOptions{})
			for jobs := 1; jobs <= 4; jobs += 3 { // the first probe, and a later one
				w.commitsUntil(jobs)
				w.lag.Store(int64(2 * time.Second))
				brokertest.Elapse(time.Second / 2) // less than a ping, which would be a second outage
				w.lag.Store(int64(commit))
			}
			require.Equal(s, 1, w.mostUnacked(2*time.Second))
		})
	})
}

func TestJobsBehindALongOneAreRequeuedInOrder(t *testing.T) {
	// The long job ends just after the recall. The queue does not know of that yet, so it delivers a new job, which finds the handler free.
	t.Run("a later job is on its way", func(t *testing.T) {
		inBubble(t, func(s *testServer) {
			s.start(bourse.Queue{Name: "q", SingleActiveConsumer: true})
			s.fill("q", 100, bourse.Message{})
			w := s.distantWork(onlyQ, bourse.WorkOptions{})
			brokertest.Elapse(time.Second)
			s.fill("q", 1, taking(4*commit+commit/4))
			s.fill("q", 5, bourse.Message{})
			brokertest.Elapse(4*commit + commit/2)
			s.fill("q", 1, bourse.Message{})
			require.Less(s, w.commitsUntil(107), 10)
			w.requireOrder()
		})
	})
	t.Run("jobs become slower", func(t *testing.T) {
		inBubble(t, func(s *testServer) {
			s.start(bourse.Queue{Name: "q", SingleActiveConsumer: true})
			s.fill("q", 30, bourse.Message{})
			s.fill("q", 170, taking(commit/3))
			w := s.distantWork(onlyQ, bourse.WorkOptions{})
			w.commitsUntil(200)
			require.Positive(s, s.stats("q").Released)
			w.requireOrder()
		})
	})
	for name, idle := range map[string]time.Duration{"at once": 0, "after an idle time": time.Hour / 10} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(s *testServer) {
				s.start(bourse.Queue{Name: "q"})
				s.fill("q", 200, bourse.Message{})
				w := s.distantWork(onlyQ, bourse.WorkOptions{})
				brokertest.Elapse(idle)
				s.fill("q", 1, taking(time.Second))
				s.fill("q", 500, bourse.Message{})
				w.commitsUntil(201)
				require.Greater(s, s.stats("q").Unacked, 20)
				brokertest.Elapse(6 * commit)
				stats := s.stats("q")
				require.Equal(s, []int{1, 500, 0}, []int{stats.Unacked, stats.Ready, int(stats.Failed)})
				brokertest.Elapse(time.Second - 6*commit)
				require.Less(s, w.commitsUntil(701), 30, "the lookahead grows again")
				w.requireOrder()
			})
		})
	}
}

// The handler that is not stuck gets its lookahead, and the others add nothing to it.
func TestAutoPrefetchBesideLongJobs(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "q"})
		s.fill("q", 15, taking(time.Minute))
		s.fill("q", 400, taking(commit/10))
		w := s.distantWork(onlyQ, bourse.WorkOptions{Concurrency: 16, Grace: time.Millisecond})
		require.Less(s, w.mostUnacked(20*commit), 16+40)
		require.Less(s, w.commitsUntil(415), 35)
		require.Zero(s, s.stats("q").Released)
	})
}

func TestAutoPrefetchKeepsTheWeights(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.start(bourse.Queue{Name: "q"}, bourse.Queue{Name: "r", Shards: 2}, bourse.Queue{Name: "empty"})
		s.fill("q", 1200, bourse.Message{})
		s.fill("r", 1200, bourse.Message{})
		w := s.distantWork(map[string]int{"q": 3, "r": 1, "empty": 10}, bourse.WorkOptions{})
		require.Less(s, w.commitsUntil(1000), 30)
		for jobs := range slices.Chunk(w.jobs()[20:1000], 20) {
			light := slices.DeleteFunc(jobs, func(d *bourse.Delivery) bool { return d.Queue == "q" })
			require.InDelta(s, 5, len(light), 1)
		}
		w.commitsUntil(2400)
	})
}

// The pool has planned turns for the purged queues. If its handler waited a commit for each of them, the jobs of "q" would be recalled.
func TestAutoPrefetchSkipsQueuesThatHaveRunEmpty(t *testing.T) {
	inBubble(t, func(s *testServer) {
		purged := strings.Split("abcdefgh", "")
		weights := map[string]int{"q": 1}
		s.start(bourse.Queue{Name: "q"})
		s.fill("q", 100, bourse.Message{})
		for _, name := range purged {
			require.NoError(s, s.b.Declare(ctx, bourse.Queue{Name: name}))
			s.fill(name, 100, bourse.Message{})
			weights[name] = 1
		}
		w := s.distantWork(weights, bourse.WorkOptions{})
		w.commitsUntil(100)
		released := s.stats("q").Released
		for _, name := range purged {
			_, err := s.b.Purge(ctx, name)
			require.NoError(s, err)
		}
		brokertest.Elapse(time.Second)
		require.EqualValues(s, 100, s.stats("q").Acked)
		require.Equal(s, released, s.stats("q").Released)
	})
}

func TestALastAttemptIsNeverFetchedAhead(t *testing.T) {
	noRetry := bourse.Message{MaxRetries: bourse.NoRetry}
	for name, weights := range map[string]map[string]int{"one queue": onlyQ, "two queues": {"q": 1, "r": 1}} {
		t.Run(name+", a crash", func(t *testing.T) {
			inBubble(t, func(s *testServer) {
				s.start(bourse.Queue{Name: "q", MaxRetries: 1}, bourse.Queue{Name: "r"})
				s.fill("r", 300, bourse.Message{})
				s.fill("q", 100, bourse.Message{})
				s.fill("q", 1, taking(time.Minute))
				s.fill("q", 5, bourse.Message{})
				s.fill("q", 5, noRetry)
				w := s.distantWork(weights, bourse.WorkOptions{Grace: time.Millisecond})
				for !slices.ContainsFunc(w.jobs(), func(d *bourse.Delivery) bool { return len(d.Body) > 0 }) {
					brokertest.Elapse(commit)
				}
				brokertest.Elapse(commit)
				require.Equal(s, 6, s.stats("q").Unacked)
				s.crash()
				w.stop()
				s.start()
				s.cut(true)
				brokertest.Elapse(lease + time.Second)
				stats := s.stats("q")
				require.Equal(s, []int{6, 0, 10 + 1}, []int{int(stats.Failed), int(stats.Dead), stats.Ready})
			})
		})
		t.Run(name+", no starvation", func(t *testing.T) {
			inBubble(t, func(s *testServer) {
				s.start(bourse.Queue{Name: "q"}, bourse.Queue{Name: "r"})
				s.fill("r", 2000, bourse.Message{})
				for range 5 {
					s.fill("q", 99, bourse.Message{})
					s.fill("q", 1, noRetry)
				}
				w := s.distantWork(weights, bourse.WorkOptions{})
				for commits := 0; s.stats("q").Acked < 500; commits++ {
					require.Less(s, commits, 40)
					brokertest.Elapse(commit)
				}
				for _, d := range w.jobs() {
					require.True(s, d.MaxRetries == 0 || d.Deliveries == 1, "a last attempt was requeued")
				}
			})
		})
	}
}

func TestWaitingJobsFollowTheirQueueAndTheirWork(t *testing.T) {
	// blocked returns a Work whose handler has just started a long job, behind which the jobs 101 to 120 wait.
	blocked := func(s *testServer, long time.Duration) *distantWork {
		s.start(bourse.Queue{Name: "q", Status: bourse.StatusMemory{Window: time.Hour}})
		s.fill("q", 100, bourse.Message{})
		w := s.distantWork(onlyQ, bourse.WorkOptions{})
		w.commitsUntil(100)
		brokertest.Elapse(commit)
		s.fill("q", 1, taking(long))
		s.fill("q", 20, bourse.Message{})
		brokertest.Elapse(commit / 2)
		require.Equal(s, 21, s.stats("q").Unacked)
		return w
	}
	t.Run("abort", func(t *testing.T) {
		inBubble(t, func(s *testServer) {
			w := blocked(s, 3*commit)
			require.NoError(s, s.b.Abort(ctx, "q", "110"))
			brokertest.Elapse(time.Second)
			require.Len(s, w.jobs(), 120)
			require.False(s, slices.ContainsFunc(w.jobs(), func(d *bourse.Delivery) bool { return d.ID == "110" }))
		})
	})
	t.Run("stop", func(t *testing.T) {
		inBubble(t, func(s *testServer) {
			w := blocked(s, time.Second)
			w.stop()
			brokertest.Elapse(3 * commit)
			require.Equal(s, 20, s.stats("q").Ready, "they do not wait for the running job")
			require.NoError(s, w.worker.Wait(ctx))
			require.Zero(s, s.stats("q").Failed)
		})
	})
}
