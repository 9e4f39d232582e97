package cluster

// Goal: every later release opens what a4fbc666 has left of a cluster with the feature resilience. Method: as in
// goldentagged_linux_test.go. The directories were copied while the nodes ran. They have a resting job and a local queue in a snapshot, and
// one more of each in the log behind it. The archive was made by
//
//	go test -run TestResilienceGolden -golden.resilience NAME .

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
)

var goldenResilience = flag.String("golden.resilience", "", "write the golden directories of a cluster with resting jobs under this `name`")

var goldenRestingKinds = []bourse.Kind[int]{{Name: "new", Queue: "early"}, {Name: "new", Queue: "late"}}

// startGoldenResilience starts the nodes in dir. Their addresses are part of the data.
func startGoldenResilience(t *testing.T, dir string, absent ...int) (*cluster, []*instance) {
	c := newJoinCluster(t, 3, 3)
	c.base.Cluster = "golden"
	c.base.Replicas = 3
	c.base.Groups = 0
	c.base.FastTransient = true
	for i := range c.base.Join {
		c.base.Join[i] = fmt.Sprintf("127.83.76.%d:2688%d", i+1, i+1)
	}
	return c, c.startGolden(dir, absent, nil)
}

// restJob enqueues a job, and refuses it until it rests. The backoffs of a Work would take ten minutes, whose ticks would fill the archive.
func restJob(t *testing.T, b *bourse.Broker, kind bourse.Kind[int], n int) {
	const restRound = 32
	ctx, arrived := ctxOf(t), make(backend.Signal, 1)
	require.NoError(t, b.Declare(ctx, bourse.JobQueue(kind.Queue)))
	_, err := kind.Enqueue(ctx, b, n)
	require.NoError(t, err)
	consumer, err := backend.PartsOf(b).Backend.Attach(ctx, kind.Queue, backend.AttachOptions{Prefetch: 1}, arrived)
	require.NoError(t, err)
	for refused := 0; refused < restRound; {
		<-arrived
		got, err := consumer.Take(nil, 1)
		require.NoError(t, err)
		if len(got) == 0 {
			continue
		}
		refused++
		refusal := backend.Settlement{Ticket: got[0].Ticket, Verdict: model.SettleRelease, Pause: time.Millisecond, Note: model.UnknownKind}
		if refused == restRound {
			refusal.Pause = time.Second // The rest must be committed before it ends.
		}
		_, err = consumer.Settle(ctx, refusal)
		require.NoError(t, err)
	}
	time.Sleep(2 * time.Second)
	stats, err := b.CurrentStats(ctx, kind.Queue)
	require.NoError(t, err)
	require.Equal(t, 1, stats.Delayed)
}

func declareLocal(t *testing.T, b *bourse.Broker, queue string) {
	require.NoError(t, b.Declare(ctxOf(t), bourse.Queue{Name: queue, Transient: true, Exclusive: true}))
	known := backend.PartsOf(b).Backend.Known()
	def, _ := known.Queue(queue)
	require.True(t, known.IsLocal(def.ID))
}

func makeGoldenResilience(t *testing.T, name string) {
	dir := dataDir(t)
	c, all := startGoldenResilience(t, dir)
	declareLocal(t, all[0].broker, "local early")
	restJob(t, all[0].broker, goldenRestingKinds[0], 1)
	for _, in := range all {
		c.ok(in.broker.Compact(ctxOf(t)))
	}
	declareLocal(t, all[1].broker, "local late")
	restJob(t, all[1].broker, goldenRestingKinds[1], 2)
	synctest.Wait()
	packGolden(t, name, dir)
}

func TestResilienceGolden(t *testing.T) { simulate(t, testResilienceGolden) }

func testResilienceGolden(t *testing.T) {
	if *goldenResilience != "" {
		makeGoldenResilience(t, *goldenResilience)
		return
	}
	time.Sleep(10 * time.Minute) // The jobs have begun their rest of an hour in the first minute of a bubble.
	dir := dataDir(t)
	unpackGolden(t, "resilience", dir)
	c, all := startGoldenResilience(t, dir)
	ctx := ctxOf(t)
	for _, queue := range []string{"local early", "local late"} {
		until(t, queue+" has ended with its session", func() bool {
			_, err := all[1].broker.QueueStatsContext(ctx, queue)
			return errors.Is(err, bourse.ErrNotFound)
		})
	}
	for i, kind := range goldenRestingKinds {
		got := make(chan int, 1)
		_, err := all[i].broker.StartWork(ctx, kind.Queue, bourse.Mux(kind.Handle(func(_ context.Context, n int, _ *bourse.Delivery) error {
			got <- n
			return nil
		})), bourse.WorkOptions{})
		c.ok(err)
		until(t, "the job is woken, long before its rest would end", func() bool { return len(got) == 1 })
		require.Equal(t, i+1, <-got)
	}
}
