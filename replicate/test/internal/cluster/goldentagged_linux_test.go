package cluster

// Goal: every later release opens what cede82f7 has left of a cluster with the feature tagged_state. Method: as in
// goldenplaced_linux_test.go. The queue "early" is in snapshots, and "late" in the logs behind them. The archive was made by
//
//	go test -run TestTaggedGolden -golden.tagged NAME .

import (
	"flag"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
)

var goldenTagged = flag.String("golden.tagged", "", "write the golden directories of a cluster with histories under this `name`")

var (
	goldenTaggedQueues = []string{"early", "late"}
	goldenResult       = strings.Repeat("result", 1000)
	goldenError        = strings.Repeat("error", 100)
)

func goldenTaggedDeclarations(queue string) []bourse.Declaration {
	const day = 24 * time.Hour
	return []bourse.Declaration{
		bourse.Queue{Name: queue, MaxCrashes: 3, Status: bourse.StatusMemory{Window: day}, History: bourse.History{Window: day}},
		bourse.Schedule{Name: queue, Every: day, SkipIfUnfinished: true, Message: bourse.Message{RoutingKey: queue}},
	}
}

func makeGoldenTagged(t *testing.T, name string) {
	dir := dataDir(t)
	c, all := startGoldenPlaced(t, dir)
	b, ctx := all[0].broker, ctxOf(t)
	c.ok(b.Update(ctx, bourse.Queue{Name: bourse.ParkingQueue, MaxMessages: 1000}))
	for _, queue := range goldenTaggedQueues {
		c.ok(b.Declare(ctx, goldenTaggedDeclarations(queue)...))
		c.ok(b.PauseSchedule(ctx, queue))
		for _, id := range []string{"done", "dead", "waiting"} {
			c.ok(b.Publish(ctx, bourse.Message{RoutingKey: queue, ID: id, Body: []byte(id)}))
			d, err := b.Get(ctx, queue)
			c.ok(err)
			switch id {
			case "done":
				c.ok(d.SetResult([]byte(goldenResult)))
				c.ok(d.AckSync(ctx))
			case "dead":
				c.ok(d.Reject(goldenError))
			default:
				c.ok(d.Nack())
			}
		}
		until(t, "the dead letter is parked", func() bool {
			return len(bodiesIn(t, b, queue)) == 1 && len(bodiesIn(t, b, bourse.ParkingQueue)) > slices.Index(goldenTaggedQueues, queue)
		})
		if queue == "early" {
			for _, in := range all {
				c.ok(in.broker.Compact(ctx))
			}
		}
	}
	c.settle(all...)
	together(len(all), func(i int) { all[i].stop() })
	packGolden(t, name, dir)
}

func TestTaggedGolden(t *testing.T) { simulate(t, testTaggedGolden) }

func testTaggedGolden(t *testing.T) {
	if *goldenTagged != "" {
		makeGoldenTagged(t, *goldenTagged)
		return
	}
	dir := dataDir(t)
	unpackGolden(t, "tagged", dir)
	c, all := startGoldenPlaced(t, dir)
	for _, in := range all { // nodes with and without a replica
		parking, _ := inspect.Queue(t, in.broker, bourse.ParkingQueue)
		require.EqualValues(t, 1000, parking.MaxMessages)
		for i, queue := range goldenTaggedQueues {
			c.ok(in.broker.Declare(ctxOf(t), goldenTaggedDeclarations(queue)...))
			require.True(t, inspect.Stats(t, in.broker).Schedules[i].Paused)
			checkGoldenHistory(t, in.broker, queue)
		}
	}
	for _, queue := range goldenTaggedQueues {
		requireDrains(t, all[0].broker, queue, "waiting")
	}
	requireDrains(t, all[0].broker, bourse.ParkingQueue, "dead", "dead")
}

func checkGoldenHistory(t *testing.T, b *bourse.Broker, queue string) {
	for id, outcome := range map[string]string{"done": "done", "dead": "rejected", "waiting": "failed"} {
		j, err := b.Job(ctxOf(t), queue, id)
		require.NoError(t, err)
		require.EqualValues(t, id, j.State)
		require.Equal(t, id, string(j.Body))
		require.Len(t, j.Attempts, 1)
		require.Equal(t, outcome, j.Attempts[0].Outcome)
		switch id {
		case "done":
			require.Equal(t, goldenResult, string(j.Result))
		case "dead":
			require.Equal(t, goldenError, j.Attempts[0].Error)
		}
	}
}
