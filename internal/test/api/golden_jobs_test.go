package api_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: the same as in golden_test.go, for Queue.Status, Queue.Shards, Reconcile, Abort and Message.Timeout. Method: testdata/goldenjobs is
// what a killed process left, with each of them both in its checkpoint and in the log behind that. It was made by
//
//	go test -run TestGoldenJobs ./internal/test/api -rewrite
//
// which writes nothing if the directory is there.

const goldenJobsDir = repositoryRoot + "/testdata/goldenjobs"

var goldenJobs = []string{"done", "atomic", "dead", "aborted", "delayed", "waiting"}

// makeGoldenJobs writes a directory with the queues early and late.
func makeGoldenJobs(t *testing.T, to string) {
	dir := t.TempDir()
	b, _ := goldenBroker(t, dir)
	fill := func(queue string) {
		q := bourse.Queue{Name: queue, Shards: 3, Status: bourse.StatusMemory{Window: time.Hour}}
		for _, q.MaxRetries = range []int{1, 2} {
			_, err := b.Reconcile(ctx, bourse.ReconcileOptions{Prune: true}, q)
			require.NoError(t, err)
		}
		put := func(m bourse.Message) {
			m.RoutingKey = queue
			require.NoError(t, b.Publish(ctx, m))
		}
		take := func(id string) *bourse.Delivery { put(bourse.Message{ID: id}); return mustGet(t, b, queue) }
		d := take("done")
		require.NoError(t, errors.Join(d.SetResult([]byte("42")), d.AckSync(ctx)))
		require.NoError(t, take("dead").Reject("no"))
		testenv.Until(t, func() bool { s, _ := b.Status(ctx, queue, "dead"); return s.Where != nil })
		take("aborted")
		require.NoError(t, b.Abort(ctx, queue, "aborted"))
		d = take("atomic")
		later := bourse.Message{RoutingKey: queue, ID: "delayed", Delay: time.Minute}
		require.NoError(t, errors.Join(d.SetResult([]byte("43")), d.AckAndPublish(ctx, later)))
		put(bourse.Message{ID: "waiting", GroupID: "a key", Timeout: time.Minute})
	}
	fill("early")
	require.NoError(t, b.Close()) // it leaves a checkpoint
	b, _ = goldenBroker(t, dir)
	fill("late")
	require.False(t, rewriting() && inspect.Stats(t, b).Storage.Checkpoints > 0, "the queue late is to be in the log only")
	copyDir(t, dir, to)
	require.NoError(t, b.Close())
}

func goldenJobsState(t *testing.T, from string) string {
	dir := t.TempDir()
	copyDir(t, from, dir)
	b, _ := goldenBroker(t, dir)
	defer b.Close()
	var out strings.Builder
	for _, queue := range []string{"early", "late"} {
		require.NoError(t, b.CheckContext(ctx,
			bourse.Queue{Name: queue, Shards: 3, MaxRetries: 2, Status: bourse.StatusMemory{Window: time.Hour}}))
		for _, id := range goldenJobs {
			s, err := b.Status(ctx, queue, id)
			require.NoError(t, err)
			fmt.Fprintln(&out, queue, id, s.State, s.Attempt, s.Place, s.Since.UTC(), s.Due.UTC(), s.Reason, s.Note, s.Where, s.Result)
		}
		for key := range 8 { // keys go where they went
			require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: queue, ID: fmt.Sprint("key ", key)}))
		}
		for shard := range 3 {
			for m, err := range b.Browse(ctx, bourse.ShardName(queue, shard), bourse.BrowseOptions{}) {
				require.NoError(t, err)
				fmt.Fprintln(&out, queue, "shard", shard, m.ID, m.Timeout, m.Headers)
			}
		}
	}
	return out.String()
}

func TestGoldenJobs(t *testing.T) {
	fresh := t.TempDir()
	makeGoldenJobs(t, fresh)
	got := goldenJobsState(t, fresh)
	old, file := filepath.Join(goldenJobsDir, "killed"), filepath.Join(goldenJobsDir, "killed.txt")
	if _, err := os.Stat(old); rewriting() && err != nil {
		copyDir(t, fresh, old)
		require.NoError(t, os.WriteFile(file, []byte(got), 0o600))
	}
	want, err := os.ReadFile(file)
	require.NoError(t, err)
	require.Equal(t, string(want), goldenJobsState(t, old))
	require.Equal(t, string(want), got)
}
