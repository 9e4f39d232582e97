package api_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

// Goal: two releases of a program that take turns on one directory lose nothing of what its queues remember. Method: each release is a
// broker that is opened, reconciles its own settings, and is closed.

type deploys struct {
	*testing.T
	*bourse.Broker
	dir   string
	clock *bourse.TestClock
	log   bytes.Buffer
}

func newDeploys(t *testing.T) *deploys {
	return &deploys{T: t, dir: t.TempDir(), clock: newClock()}
}

func (d *deploys) start(opts bourse.ReconcileOptions, ds ...bourse.Declaration) []bourse.Change {
	if d.Broker != nil {
		require.NoError(d, d.Close())
	}
	d.Broker = open(d.T, bourse.Options{Dir: d.dir, Clock: d.clock, Logger: slog.New(slog.NewTextHandler(&d.log, nil))})
	return reconcile(d.T, d.Broker, opts, ds...)
}

func TestSettingsSwitchedOffAndOnAgain(t *testing.T) {
	for name, dedup := range map[string]bourse.Dedup{"window": {Window: time.Hour}, "until done": {UntilDone: true}} {
		t.Run(name, func(t *testing.T) {
			d := newDeploys(t)
			older := bourse.Queue{Name: "q", Shards: 2}
			newer := older
			newer.Dedup = dedup
			newer.Status = bourse.StatusMemory{Window: time.Hour}
			put := func(id string) { mustEnqueue(t, d.Broker, bourse.Message{ID: id, Delay: 2 * time.Hour}) }
			finish := func(id string) { require.NoError(t, d.Abort(ctx, "q", id)) }

			d.start(bourse.ReconcileOptions{}, newer)
			for _, id := range []string{"waits", "ended", "ends meanwhile", "twice"} {
				put(id)
			}
			finish("ended")

			d.start(bourse.ReconcileOptions{}, older)
			_, err := d.Status(ctx, "q", "waits")
			require.ErrorIs(t, err, bourse.ErrInvalid, "Status is off")
			put("twice")
			require.Zero(t, stats(t, d.Broker, "q").Duplicates, "Dedup is off")
			put("comes meanwhile")
			finish("ends meanwhile")
			advance(t, d.Broker, d.clock, 59*time.Minute)

			d.start(bourse.ReconcileOptions{}, newer)
			for id, want := range map[string]bourse.JobState{
				"waits": bourse.JobWaiting, "comes meanwhile": bourse.JobWaiting,
				"ended": bourse.JobCancelled, "ends meanwhile": bourse.JobCancelled,
			} {
				require.Equal(t, want, statusOf(t, d.Broker, id).State, id)
			}
			put("waits")
			put("comes meanwhile")
			require.EqualValues(t, 2, stats(t, d.Broker, "q").Duplicates)
		})
	}
}

func TestInboxSwitchedOffAndOnAgain(t *testing.T) {
	d := newDeploys(t)
	newer := bourse.Queue{Name: "q", Inbox: bourse.InboxMemory{Window: time.Hour}}
	take := func() (*bourse.Inbox, *bourse.Delivery) {
		inbox, err := d.InboxContext(ctx, "q")
		require.NoError(t, err)
		return inbox, enqueueAndGet(t, d.Broker, "a")
	}
	d.start(bourse.ReconcileOptions{}, newer)
	inbox, got := take()
	require.NoError(t, inbox.Done(ctx, got))
	d.start(bourse.ReconcileOptions{}, bourse.Queue{Name: "q"})
	d.start(bourse.ReconcileOptions{}, newer)
	inbox, got = take()
	seen, err := inbox.Seen(ctx, got)
	require.NoError(t, err)
	require.True(t, seen)
}

// A setting that stays off eventually uses no memory.
func TestSwitchedOffMemoryRunsOut(t *testing.T) {
	d := newDeploys(t)
	newer := bourse.Queue{Name: "q", Dedup: bourse.Dedup{Window: time.Hour}, Status: bourse.StatusMemory{Window: time.Hour}}
	d.start(bourse.ReconcileOptions{}, newer)
	d.start(bourse.ReconcileOptions{}, bourse.Queue{Name: "q"})
	advance(t, d.Broker, d.clock, 24*time.Hour-time.Second)
	mustEnqueue(t, d.Broker, bourse.Message{ID: "in time"})
	advance(t, d.Broker, d.clock, time.Second)
	mustEnqueue(t, d.Broker, bourse.Message{ID: "too late"})
	require.EqualValues(t, 1, stats(t, d.Broker, "q").IDs)
	advance(t, d.Broker, d.clock, 2*time.Hour)
	require.Zero(t, stats(t, d.Broker, "q").IDs)

	d.start(bourse.ReconcileOptions{}, newer)
	require.Equal(t, bourse.JobWaiting, statusOf(t, d.Broker, "in time").State)
	_, err := d.Status(ctx, "q", "too late")
	require.ErrorIs(t, err, bourse.ErrNotFound)
}

func TestReconcileVersion(t *testing.T) {
	d := newDeploys(t)
	release := func(n int) []bourse.Declaration {
		return []bourse.Declaration{
			bourse.Queue{Name: "q", MaxRetries: n},
			bourse.Schedule{Name: fmt.Sprint("s", n), Every: time.Hour, Message: bourse.Message{RoutingKey: "q"}},
		}
	}
	version := func(n uint64) bourse.ReconcileOptions { return bourse.ReconcileOptions{Prune: true, Version: n} }
	require.NotEmpty(t, d.start(version(2), release(2)...))
	require.Empty(t, d.start(version(1), release(1)...))
	require.Empty(t, reconcile(t, d.Broker, bourse.ReconcileOptions{Version: 1, DryRun: true}, release(1)...))
	require.NoError(t, d.CheckContext(ctx, release(2)...))
	require.ErrorIs(t, d.CheckContext(ctx, release(1)[1]), bourse.ErrNotFound)

	require.Empty(t, d.start(version(5), release(2)...), "only the version is new")
	require.Empty(t, d.start(version(4), release(4)...))
	require.NotEmpty(t, d.start(version(5), release(5)...), "the same version applies")
	require.NotEmpty(t, d.start(version(0), release(1)...), "no version applies")
	require.Empty(t, d.start(version(4), release(4)...), "and leaves the version as it is")
	require.NotEmpty(t, d.start(bourse.ReconcileOptions{Version: 1, VersionKey: "other"}, bourse.Queue{Name: "r"}))
	require.NotEmpty(t, d.start(bourse.ReconcileOptions{Version: 1, Prune: true, PrunePrefix: "third"}, bourse.Queue{Name: "third"}))

	_, err := d.Reconcile(ctx, version(9), bourse.Queue{Name: "q", Shards: 2})
	require.ErrorIs(t, err, bourse.ErrPrecondition)
	require.NotEmpty(t, d.start(version(6), release(6)...), "a refused call leaves no version")
	_, err = d.Reconcile(ctx, bourse.ReconcileOptions{VersionKey: "other"})
	require.ErrorIs(t, err, bourse.ErrInvalid)
	require.NoError(t, d.Close())
	require.Contains(t, d.log.String(), `a newer version has already been applied" version=1 newer=2`)
}
