package cluster

// Goal: every later release opens what 14579dbb has left of a cluster with the feature outages, and restores its backup. Method: as in
// goldentagged_linux_test.go. The cluster has one Raft group for each node. Its last node has left in order, the second has a waiver for
// suspects, and the first has kept an ack, since it closed without a quorum. The archive was made by
//
//	go test -run TestOutagesGolden -golden.outages NAME .

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/datadir"
)

var goldenOutages = flag.String("golden.outages", "", "write the golden directories of a cluster with kept acks under this `name`")

const goldenOutagesNodes = 3

// startGoldenOutages starts the nodes in dir. Their addresses are part of the data.
func startGoldenOutages(t *testing.T, dir string, absent ...int) (*cluster, []*instance) {
	c := newJoinCluster(t, goldenOutagesNodes, goldenOutagesNodes)
	c.base.Cluster = "golden"
	c.base.Replicas = 3
	c.base.Groups = 0
	for i := range c.base.Join {
		c.base.Join[i] = fmt.Sprintf("127.83.75.%d:2687%d", i+1, i+1)
	}
	return c, c.startGolden(dir, absent, nil)
}

// interruptJob leaves a job in a new queue that was delivered twice. It has failed once, and then a shutdown has interrupted it.
func interruptJob(t *testing.T, b *bourse.Broker, queue string) {
	const day = 24 * time.Hour
	ctx := ctxOf(t)
	q := bourse.Queue{Name: queue, Status: bourse.StatusMemory{Window: day}, History: bourse.History{Window: day}}
	require.NoError(t, b.Declare(ctx, q))
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: queue, ID: "job", Body: []byte("job")}))
	working, stop := context.WithCancel(ctx)
	defer stop()
	_ = b.Work(working, queue, func(ctx context.Context, d *bourse.Delivery) error {
		if d.Failures == 0 {
			return errors.New("not yet")
		}
		stop()
		<-ctx.Done()
		return ctx.Err()
	}, bourse.WorkOptions{}) // it ends with its context
}

// crashTwice leaves a suspect in a new queue.
func crashTwice(t *testing.T, b *bourse.Broker, queue string) {
	ctx := ctxOf(t)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: queue, MaxCrashes: 5}))
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: queue}))
	for range 2 {
		require.Panics(t, func() {
			s, err := b.Subscribe(ctx, queue, bourse.SubscribeOptions{Prefetch: 1})
			require.NoError(t, err)
			defer s.Close()
			_, err = s.Next(ctx)
			require.NoError(t, err)
			panic("crash")
		})
	}
}

func makeGoldenOutages(t *testing.T, name string) {
	dir := dataDir(t)
	c, all := startGoldenOutages(t, dir)
	ctx := ctxOf(t)
	interruptJob(t, all[0].broker, "early")
	crashTwice(t, all[2].broker, "suspects")
	c.ok(all[2].broker.Shutdown(ctx))
	all[2] = c.run(all[2].cfg)
	c.settle(all...)
	for _, in := range all {
		c.ok(in.broker.Compact(ctx))
	}
	interruptJob(t, all[1].broker, "late")
	c.ok(all[0].broker.Declare(ctx, bourse.Queue{Name: "kept", MaxRetries: bourse.NoRetry}))
	for _, body := range []string{"acked", "held"} {
		c.ok(all[0].broker.Publish(ctx, bourse.Message{RoutingKey: "kept", Body: []byte(body)}))
	}
	var backup bytes.Buffer
	c.ok(all[0].broker.Backup(ctx, &backup))
	c.ok(os.WriteFile(filepath.Join(dir, "backup.tar"), backup.Bytes(), 0o600))

	s, err := all[0].broker.Subscribe(ctx, "kept", bourse.SubscribeOptions{Prefetch: 2})
	c.ok(err)
	d, err := s.Next(ctx)
	c.ok(err)
	c.ok(all[2].broker.Shutdown(ctx))
	c.ok(all[1].broker.Shutdown(ctx))
	c.ok(d.Ack())
	require.ErrorIs(t, all[0].broker.Close(), bourse.ErrUnknownOutcome)
	packGolden(t, name, dir)
}

func TestOutagesGolden(t *testing.T) { simulate(t, testOutagesGolden) }

func testOutagesGolden(t *testing.T) {
	if *goldenOutages != "" {
		makeGoldenOutages(t, *goldenOutages)
		return
	}
	time.Sleep(time.Hour) // The archive was written in the first minutes of a bubble.
	dir := dataDir(t)
	unpackGolden(t, "outages", dir)
	c, all := startGoldenOutages(t, dir)
	for _, in := range all {
		for _, queue := range []string{"early", "late"} {
			checkInterruptedJob(t, in.broker, queue)
			stats, err := backend.PartsOf(in.broker).Backend.QueueStats(ctxOf(t), queue)
			c.ok(err)
			require.EqualValues(t, 1, stats.Redelivered)
		}
	}
	c.statsOf(all[0], "kept", func(s bourse.QueueStats) bool { return s.Acked == 1 && s.Unacked == 0 })
	requireDrains(t, all[0].broker, "kept", "held")
	c.declareAll(all[0], 0, queueNames(4)...)
	require.Equal(t, goldenOutagesNodes, groupsOf(all[0].node))

	waiver := filepath.Join(all[1].cfg.Dir, datadir.SettlementsFile)
	require.NoFileExists(t, waiver)
	all[1].stop()
	require.FileExists(t, waiver, "a run without a consumer passes on the waiver that it has read")

	backup, err := os.ReadFile(filepath.Join(dir, "backup.tar"))
	c.ok(err)
	cfg := loneConfig(t)
	cfg.Groups = 0
	c.ok(replicate.Restore(ctxOf(t), cfg, bytes.NewReader(backup)))
	restored := c.run(cfg)
	c.declareAll(restored, 0, queueNames(4)...)
	require.Equal(t, goldenOutagesNodes, groupsOf(restored.node))
	checkInterruptedJob(t, restored.broker, "late")
	requireDrains(t, restored.broker, "kept", "acked", "held")
}

func checkInterruptedJob(t *testing.T, b *bourse.Broker, queue string) {
	j, err := b.Job(ctxOf(t), queue, "job")
	require.NoError(t, err)
	require.Equal(t, bourse.JobWaiting, j.State)
	require.Len(t, j.Attempts, 2)
	require.Equal(t, "failed", j.Attempts[0].Outcome)
	require.Equal(t, "interrupted", j.Attempts[1].Outcome)
}
