package api_test

// Goal: Reconcile is Declare, Update and Delete in one commit. Method: a second broker that makes those calls, crashes, and counters of
// the work that a command does. What must hold on three nodes too is in internal/test/jobtest.

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/storage"
)

var pruning = bourse.ReconcileOptions{Prune: true}

func reconcile(t *testing.T, b *bourse.Broker, opts bourse.ReconcileOptions, ds ...bourse.Declaration) []bourse.Change {
	t.Helper()
	changes, err := b.Reconcile(ctx, opts, ds...)
	require.NoError(t, err)
	return changes
}

func drawDeclarations(rng *rand.Rand) []bourse.Declaration {
	ds := []bourse.Declaration{
		bourse.Exchange{Name: "h", Kind: bourse.ConsistentHash}, bourse.Exchange{Name: "m", Kind: bourse.HeadersMatch},
	}
	for _, name := range []string{"a", "b", "c"} {
		if rng.IntN(3) == 0 {
			continue
		}
		ds = append(ds, bourse.Queue{Name: name, Priorities: rng.IntN(3), Expires: time.Duration(rng.IntN(2)) * time.Hour},
			bourse.Schedule{Name: name, Every: time.Hour, Message: bourse.Message{Body: make([]byte, rng.IntN(2))}})
		for range rng.IntN(3) {
			ds = append(ds, bourse.Binding{Exchange: "h", Queue: name, Weight: rng.IntN(3)},
				bourse.Binding{Exchange: "m", Queue: name, Headers: map[string]any{"n": rng.IntN(2)}})
		}
	}
	rng.Shuffle(len(ds), func(i, j int) { ds[i], ds[j] = ds[j], ds[i] })
	return ds
}

func TestReconcileIsItsSteps(t *testing.T) {
	for name, engine := range map[string]func(bourse.Engine) bourse.Engine{
		"one log": func(e bourse.Engine) bourse.Engine { return e }, "a log for each queue": brokertest.PerQueue,
	} {
		t.Run(name, func(t *testing.T) {
			rng, fs := rand.New(rand.NewPCG(1, 2)), new(storage.MemFS)
			b, steps := open(t, bourse.Options{Engine: engine(onFS(t, fs))}), open(t, bourse.Options{})
			for round := range 60 {
				ds := drawDeclarations(rng)
				told := reconcile(t, b, bourse.ReconcileOptions{Prune: true, DryRun: true}, ds...)
				require.Equal(t, told, reconcile(t, b, pruning, ds...))
				var missing []bourse.Declaration
				for _, c := range told {
					switch err := steps.CheckContext(ctx, c.Declaration); c.Kind {
					case bourse.ChangeCreate:
						require.Error(t, err)
						missing = append(missing, c.Declaration)
					case bourse.ChangeUpdate:
						differs, _ := errors.AsType[*bourse.PreconditionError](err)
						require.Equal(t, differs.Fields, c.Fields)
						require.NoError(t, steps.Update(ctx, c.Declaration))
					case bourse.ChangeRemove:
						require.NoError(t, err)
						require.NoError(t, steps.Delete(ctx, c.Declaration))
					}
				}
				require.NoError(t, steps.Declare(ctx, missing...))
				if round%10 == 9 { // the power goes
					fs = fs.Crash(storage.CrashLost, func(int) int { return 0 })
					b = open(t, bourse.Options{Engine: engine(onFS(t, fs))})
				}
				require.NoError(t, b.CheckContext(ctx, ds...))
				require.Equal(t, inspect.Declarations(t, steps), inspect.Declarations(t, b))
			}
		})
	}
}

func TestReconcileIsOneCommand(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Exchange{Name: "x"}, bourse.Queue{Name: "q"}, bourse.Binding{Exchange: "x", Queue: "q"})
	ds := []bourse.Declaration{bourse.Queue{Name: "q", Priorities: 2}, bourse.Queue{Name: "r"}}
	before := inspect.Stats(t, b).Storage.Records
	require.Len(t, reconcile(t, b, bourse.ReconcileOptions{Prune: true, DryRun: true}, ds...), 3)
	require.Equal(t, before, inspect.Stats(t, b).Storage.Records)
	require.Len(t, reconcile(t, b, pruning, ds...), 3)
	require.Equal(t, before+1, inspect.Stats(t, b).Storage.Records)
}

// No command processes thousands of messages or bindings itself.
func TestLongReconcileIsPrepared(t *testing.T) {
	b := open(t, bourse.Options{})
	ds := []bourse.Declaration{bourse.Queue{Name: "q", Priorities: 3}, bourse.Queue{Name: "r", Priorities: 3}, bourse.Exchange{Name: "x"}}
	for i := range 1100 {
		ds = append(ds, bourse.Binding{Exchange: "x", Queue: "q", Key: fmt.Sprint(i)})
	}
	require.Len(t, reconcile(t, b, pruning, ds...), len(ds))
	both := []bourse.Message{{RoutingKey: "q", Priority: 2}, {RoutingKey: "r", Priority: 2}}
	require.NoError(t, b.PublishBatch(ctx, slices.Repeat(both, 1100)))
	require.Len(t, reconcile(t, b, pruning, bourse.Queue{Name: "q", Priorities: 2}, bourse.Queue{Name: "r", Priorities: 2}), 1102)
	require.Equal(t, 1100, stats(t, b, "r").Levels[1].Ready)
	require.Zero(t, undrafted(b)+unprepared(b, "q")+unprepared(b, "r"))
}

func TestReconcileLimitsAndRefusals(t *testing.T) {
	hourly := func(name string) bourse.Schedule { return bourse.Schedule{Name: name, Every: time.Hour} }
	b := open(t, bourse.Options{MaxSchedules: 1}, hourly("old"))
	ended, cancel := context.WithCancel(ctx)
	cancel()
	refused := func(ctx context.Context, want string, opts bourse.ReconcileOptions, ds ...bourse.Declaration) {
		t.Helper()
		_, err := b.Reconcile(ctx, opts, ds...)
		require.ErrorContains(t, err, want)
	}
	refused(ctx, "the limit is 1 schedules", bourse.ReconcileOptions{}, hourly("new"))
	refused(ctx, "PrunePrefix", bourse.ReconcileOptions{PrunePrefix: "o"})
	refused(ctx, "is of type <nil>", pruning, nil)
	refused(ctx, "reserved", pruning, bourse.Queue{Name: bourse.ParkingQueue})
	refused(ended, "context canceled", bourse.ReconcileOptions{DryRun: true})
	require.Empty(t, reconcile(t, b, bourse.ReconcileOptions{Prune: true, PrunePrefix: "n"}))
	require.Len(t, reconcile(t, b, pruning, hourly("new"), hourly("new")), 2) // what it removes makes room
	require.NoError(t, b.Close())
	_, err := b.Reconcile(ctx, pruning)
	require.ErrorIs(t, err, bourse.ErrClosed)
}

// Like Declare, a Reconcile that changes nothing restarts the timer of Queue.Expires.
func TestReconcileRenews(t *testing.T) {
	clock, q := newClock(), bourse.Queue{Name: "q", Expires: time.Hour}
	b := open(t, bourse.Options{Clock: clock}, q)
	for range 3 {
		advance(t, b, clock, 40*time.Minute)
		require.Empty(t, reconcile(t, b, pruning, q))
	}
}

func TestReconcileWarnsOfAHistoryThatItKeeps(t *testing.T) {
	log := new(logged)
	own := bourse.JobQueue("own")
	own.History.Window = time.Hour
	b := open(t, bourse.Options{Logger: slog.New(slog.NewTextHandler(log, nil))}, own, bourse.JobQueue("usual"))
	log.flushed(t, b)
	changes, err := b.Reconcile(ctx, bourse.ReconcileOptions{}, bourse.JobQueue("own"), bourse.JobQueue("usual"))
	require.NoError(t, err)
	require.Empty(t, changes)
	lines := log.flushed(t, b)
	require.Len(t, lines, 1)
	require.Contains(t, lines[0], "queue=own window=1h0m0s")
}
