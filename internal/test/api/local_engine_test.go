package api_test

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/enginetest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

// Goal: the features of queues survive a restart of the local engine, as they survive a change of leader in package replicate. Method: the
// same checks, enginetest.Features, with the broker closed and reopened, or killed and recovered, in between.

func TestLocalFeatures(t *testing.T) {
	for _, name := range []string{"closed", "killed"} {
		testenv.InBubble(t, name, func(t *testing.T) {
			fs := new(storage.MemFS)
			open := func() *bourse.Broker {
				b, err := bourse.NewBroker(ctx, bourse.Options{Engine: onFS(t, fs)})
				require.NoError(t, err)
				return b
			}
			bounded, cancel := testenv.Context(ctx)
			defer cancel()
			b := open()
			for _, f := range enginetest.Features() {
				for _, q := range f.Queues {
					require.NoError(t, b.Declare(ctx, q))
				}
				require.NoError(t, f.Fill(bounded, b), f.Name)
			}
			left := crashed(fs)
			require.NoError(t, b.Close())
			if name == "killed" {
				fs = left
			}
			b = open()
			defer func() { require.NoError(t, b.Close()) }()
			for _, f := range enginetest.Features() {
				require.NoError(t, f.Verify(bounded, b), f.Name)
			}
		})
	}
}

// Goal: the local engine conforms to package logapi. Method: the conformance suite, once with default sizes on real files, and once in
// memory with segments and checkpoints so small that every case goes through many of them.

func TestLocalEngine(t *testing.T) {
	for name, local := range map[string]struct {
		fs   storage.FS
		opts bourse.LocalOptions
	}{
		"files":  {},
		"memory": {fs: &storage.MemFS{}, opts: bourse.LocalOptions{SegmentBytes: 64 << 10, CheckpointBytes: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			if local.fs == nil {
				testenv.NotQuick(t)
			}
			enginetest.Run(t, func(t *testing.T) enginetest.Harness {
				dir, opts := t.TempDir(), local.opts
				opts.FS = local.fs
				return enginetest.Harness{
					Open: func() (bourse.Engine, error) { return bourse.NewLocalEngine(dir, opts) },
				}
			})
		})
	}
}

// remote is an engine whose first log is shared by several nodes. The declarations of other nodes arrive with the next CatchUp.
type remote struct {
	bourse.Engine
	behind atomic.Bool
	learn  func() error // what CatchUp does
}

func (r *remote) Open(ctx context.Context, logNumber uint64, m logapi.Machine) (logapi.Log, error) {
	log, err := r.Engine.Open(ctx, logNumber, m)
	if logNumber != 1 {
		return log, err
	}
	return remoteLog{enginetest.GroupLog{Log: log}, r}, err
}

type remoteLog struct {
	enginetest.GroupLog
	r *remote
}

func (l remoteLog) Behind() bool { return l.r.behind.Load() }

func (l remoteLog) CatchUp(context.Context) error {
	l.r.behind.Store(false)
	return l.r.learn()
}

// A declaration of another node counts as soon as its Declare has returned, even for a broker that has not applied it yet.
func TestDeclarationsOfOtherNodes(t *testing.T) { synctest.Test(t, testDeclarationsOfOtherNodes) }

func testDeclarationsOfOtherNodes(t *testing.T) {
	r := &remote{Engine: brokertest.PerQueue(onFS(t, &storage.MemFS{})), learn: func() error { return nil }}
	b := open(t, bourse.Options{Engine: r}, bourse.Exchange{Name: "all", Kind: bourse.Fanout}, bourse.Queue{Name: "here"},
		bourse.Binding{Exchange: "all", Queue: "here"})
	next := 0
	others := func() string { // declare a queue elsewhere
		next++
		name := fmt.Sprint("queue ", next)
		r.learn = func() error {
			r.learn = func() error { return nil }
			return b.Declare(ctx, bourse.Queue{Name: name, DeadLetter: bourse.DeadLetter{RoutingKey: "dead " + name}},
				bourse.Binding{Exchange: "all", Queue: name})
		}
		return name
	}
	m := bourse.Message{Exchange: "all"}
	for what, publish := range map[string]func() error{
		"Publish":       func() error { return b.Publish(ctx, m) },
		"PublishAsync":  func() error { return b.PublishAsync(ctx, m).Wait(ctx) },
		"PublishBatch":  func() error { return b.PublishBatch(ctx, []bourse.Message{m}) },
		"PublishAtomic": func() error { return b.PublishAtomic(ctx, []bourse.Message{m}) },
	} {
		queue := others()
		r.behind.Store(true) // one queue of the exchange is known, and one is not
		err := publish()
		if what == "PublishAtomic" {
			require.ErrorIs(t, err, bourse.ErrNotAtomic, "it would have gone to one of them")
			continue
		}
		require.NoError(t, err)
		require.Equal(t, 1, stats(t, b, queue).Ready, what)
	}

	// A broker that is not behind catches up only before it reports that something is missing.
	queue := others()
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: queue}))
	require.Equal(t, 1, stats(t, b, queue).Ready)
	_, err := b.Enqueue(ctx, others(), bourse.Message{})
	require.NoError(t, err)
	_, err = b.Subscribe(ctx, others(), bourse.SubscribeOptions{})
	require.NoError(t, err)
	_, err = b.Get(ctx, others())
	require.ErrorIs(t, err, bourse.ErrEmpty)
	_, err = b.Purge(ctx, others())
	require.NoError(t, err)
	require.NoError(t, b.Pause(ctx, others()))
	for range b.Browse(ctx, others(), bourse.BrowseOptions{}) {
		require.Fail(t, "a message, or an error")
	}

	// A dead letter finds its queue.
	dead := "dead " + queue
	r.learn = func() error {
		r.learn = func() error { return nil }
		return b.Declare(ctx, bourse.Queue{Name: dead})
	}
	require.NoError(t, mustGet(t, b, queue).Reject("no use"))
	testenv.Until(t, func() bool { q, _ := inspect.QueueStats(t, b, dead); return q.Ready == 1 })
}

// An Update whose caller gives up while the disk hangs still finds what was prepared for it, and does not block the next one.
func TestUpdateGivenUpStaysPrepared(t *testing.T) { synctest.Test(t, testUpdateGivenUpStaysPrepared) }

func testUpdateGivenUpStaysPrepared(t *testing.T) {
	noLeaks(t)
	fs := newHeldFS()
	b := open(t, bourse.Options{Engine: onFS(t, fs)}, bourse.Queue{Name: "q", Priorities: 3})
	require.NoError(t, b.PublishBatch(ctx, slices.Repeat([]bourse.Message{{RoutingKey: "q", Priority: 2}}, 1100)))
	barrier(t, b, nil)
	before := inspect.Stats(t, b).Storage.Records
	short, giveUp := context.WithCancel(ctx)
	done := make(chan error, 1)
	fs.hold(true)
	go func() { done <- b.Update(short, bourse.Queue{Name: "q", Priorities: 2}) }() // ends by giveUp
	testenv.Until(t, func() bool { return inspect.Stats(t, b).Storage.Records > before })
	giveUp()
	err := <-done
	fs.hold(false)
	require.ErrorIs(t, err, bourse.ErrUnknownOutcome)
	require.NoError(t, b.Update(ctx, bourse.Queue{Name: "q"}))
	require.Zero(t, unprepared(b, "q"))
}

// slowLogs is an engine that takes an hour to open the log of a queue.
type slowLogs struct{ bourse.Engine }

func (e slowLogs) Open(ctx context.Context, logNumber uint64, m logapi.Machine) (logapi.Log, error) {
	if logNumber > 2 {
		<-time.After(time.Hour)
	}
	return e.Engine.Open(ctx, logNumber, m)
}

func TestScheduleWaitsForItsQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := bourse.NewBroker(t.Context(), bourse.Options{Engine: slowLogs{brokertest.PerQueue(onFS(t, &storage.MemFS{}))}})
		require.NoError(t, err)
		defer func() { require.NoError(t, b.Close()) }()
		require.NoError(t, b.Declare(t.Context(), bourse.Queue{Name: "q"},
			bourse.Schedule{Name: "s", Every: 40 * time.Minute, Message: bourse.Message{RoutingKey: "q"}}))
		synctest.Wait()
		stats, _ := inspect.QueueStats(t, b, "q")
		require.Equal(t, 1, stats.Ready)
	})
}
