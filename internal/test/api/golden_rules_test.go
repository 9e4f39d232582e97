package api_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

// Goal: a log replays by the rules under which it ran. Method: each folder of testdata/goldenrules is what a killed process left after
// makeGoldenRules, with the same calls in its checkpoint and in the log behind that. The folder "first" was written by commit 979eacf,
// and "jobs" with machine.RulesJobs. A folder that is missing is made by
//
//	go test -run TestGoldenRules ./internal/test/api -rewrite

const goldenRulesDir = repositoryRoot + "/testdata/goldenrules"

var (
	remembering = bourse.Queue{Dedup: bourse.Dedup{Window: time.Hour}, Status: bourse.StatusMemory{Window: time.Hour}}
	goldenIDs   = []string{"aborted", "follower", "failed"}
)

func makeGoldenRules(t *testing.T, to string) {
	dir := t.TempDir()
	b, _ := goldenBroker(t, dir)
	fill := func(queue string) {
		q := remembering
		q.Name = queue
		reconcile(t, b, bourse.ReconcileOptions{Version: 2, VersionKey: queue}, q)
		put := func(m bourse.Message) string {
			id, err := b.Enqueue(ctx, queue, m)
			require.NoError(t, err)
			return id
		}
		put(bourse.Message{ID: "failed"})
		reason := func(context.Context, *bourse.Delivery) error {
			return bourse.RetryAfter(errors.New("no luck"), time.Hour)
		}
		require.NoError(t, b.WorkOne(ctx, queue, reason, bourse.WorkOptions{}))
		put(bourse.Message{ID: "aborted", GroupID: "g"})
		put(bourse.Message{ID: "follower", GroupID: "g"})
		mustGet(t, b, queue)
		require.NoError(t, b.Abort(ctx, queue, "aborted"))
		if d, err := b.Get(ctx, queue); err == nil { // unless the group is held
			require.NoError(t, d.AckSync(ctx))
		}
		put(bourse.Message{ID: put(bourse.Message{})})
		require.NoError(t, b.Update(ctx, bourse.Queue{Name: queue}))
	}
	fill("early")
	require.NoError(t, b.Close()) // it leaves a checkpoint
	b, _ = goldenBroker(t, dir)
	fill("late")
	copyDir(t, dir, to)
	require.NoError(t, b.Close())
}

func goldenRulesState(t *testing.T, from, queue string) string {
	dir := t.TempDir()
	copyDir(t, from, dir)
	b, _ := goldenBroker(t, dir)
	defer b.Close()
	q := remembering
	q.Name = queue
	older := reconcile(t, b, bourse.ReconcileOptions{Version: 1, VersionKey: queue}, q)
	require.NoError(t, b.Update(ctx, q))
	s := stats(t, b, queue)
	var out strings.Builder
	fmt.Fprintf(&out, "changes %d, ready %d, acked %d, duplicates %d, ids %d", len(older), s.Ready, s.Acked, s.Duplicates, s.IDs)
	for _, id := range goldenIDs {
		s, _ := b.Status(ctx, queue, id)
		fmt.Fprintf(&out, ", %s %q %q", id, s.State, s.LastError)
	}
	return out.String()
}

func TestGoldenRules(t *testing.T) {
	const (
		first = `changes 1, ready 2, acked 1, duplicates 0, ids 0, aborted "" "", follower "" "", failed "" ""`
		jobs  = `changes 0, ready 2, acked 0, duplicates 1, ids 4, aborted "cancelled" "", follower "waiting" "", ` +
			`failed "waiting" "no luck"`
	)
	fresh, latest := t.TempDir(), filepath.Join(goldenRulesDir, "jobs")
	makeGoldenRules(t, fresh)
	if _, err := os.Stat(latest); rewriting() && err != nil {
		copyDir(t, fresh, latest)
	}
	for dir, want := range map[string]string{filepath.Join(goldenRulesDir, "first"): first, latest: jobs, fresh: jobs} {
		for _, queue := range []string{"early", "late"} {
			require.Equal(t, want, goldenRulesState(t, dir, queue), "queue %s of %s", queue, dir)
		}
	}
}

// A fix that needs the latest rules must hold in a single process, and Close must not lower them.
func TestASingleProcessKeepsTheLatestRules(t *testing.T) {
	dir := t.TempDir()
	for range 2 {
		b := open(t, bourse.Options{Dir: dir}, bourse.Queue{Name: "q"})
		send(t, b, "q", "a")
		require.NoError(t, b.Close())
		m, err := brokertest.Recover(dir, bourse.LocalOptions{})
		require.NoError(t, err)
		require.Equal(t, machine.RulesLatest, m.Rules())
	}
}
