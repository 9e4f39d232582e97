package cli

// Goal: the CLI shows what is in a directory, distinguishes corruption from other errors, and writes nothing. Method: directories that are
// intact, corrupt, in use or not a broker's; their bytes are compared before and after.

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
)

var ctx = context.Background()

// filled returns the directory of a closed broker that holds some messages.
func filled(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	b := opened(t, dir)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "jobs", Priorities: 3}, bourse.Queue{Name: "mail"},
		bourse.Schedule{Name: "nightly", Cron: "0 3 * * *", Message: bourse.Message{RoutingKey: "mail"}}))
	for _, m := range []bourse.Message{
		{RoutingKey: "jobs", ID: "first", Body: []byte("text"), Headers: map[string]any{"n": 1}, Priority: 2},
		{RoutingKey: "jobs", ID: "second", Body: []byte{0xff, 0xfe}},
		{RoutingKey: "jobs", ID: "third", Delay: time.Hour, GroupID: "g", Timeout: time.Second},
		{RoutingKey: "mail", ID: "bad"},
	} {
		require.NoError(t, b.Publish(ctx, m))
	}
	d, err := b.Get(ctx, "mail")
	require.NoError(t, err)
	require.NoError(t, d.Reject("no"))
	for parked := 0; parked == 0; runtime.Gosched() {
		q, _ := inspect.QueueStats(t, b, bourse.ParkingQueue)
		parked = q.Ready
	}
	require.NoError(t, b.Close())
	return dir
}

func bourseOn(args ...string) (status int, out, errs string) {
	var o, e bytes.Buffer
	status = run(args, &o, &e)
	return status, o.String(), e.String()
}

func TestCheck(t *testing.T) {
	dir := filled(t)
	before := files(t, dir)
	status, out, errs := bourseOn("check", dir)
	require.Equal(t, exitOK, status, errs)
	require.Equal(t, "3 queues, 4 messages with 6 bytes of bodies, 0 damaged\n", out)
	require.Equal(t, before, files(t, dir), "it only reads")
}

// Overdue messages become ready in steps after the open, and Browse misses a message that changes state.
func TestScansSeeOverdueMessages(t *testing.T) {
	dir := t.TempDir()
	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir, Clock: bourse.NewTestClock(time.Now().Add(-2 * time.Hour))})
	require.NoError(t, err)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
	for range 20 {
		require.NoError(t, b.PublishBatch(ctx, slices.Repeat([]bourse.Message{{RoutingKey: "q", Delay: time.Hour}}, 1000)))
	}
	require.NoError(t, b.Close())

	_, out, errs := bourseOn("check", dir)
	require.Contains(t, out, " 20000 messages ", errs)
	_, out, errs = bourseOn("dump", "-state", "delayed", "-limit", "1", dir)
	require.Empty(t, out+errs)
	report, err := bourse.Repair(ctx, dir)
	require.NoError(t, err)
	require.Equal(t, 20000, report.Messages)
}

func TestStats(t *testing.T) {
	status, out, errs := bourseOn("stats", filled(t))
	require.Equal(t, exitOK, status, errs)
	var rows [][]string
	for line := range strings.Lines(out) {
		rows = append(rows, strings.Fields(line))
	}
	require.Equal(t, []string{"queue", "ready", "delayed", "dying", "bytes", "enqueued", "acked", "dead"}, rows[0])
	require.Equal(t, []string{"jobs", "2", "1", "0"}, rows[2][:4], out)
	require.Contains(t, out, " bytes on disk in ")
	require.Contains(t, out, "schedule nightly: next ")
}

func TestDump(t *testing.T) {
	dir := filled(t)
	lines := func(args ...string) (all []dumpLine) {
		status, out, errs := bourseOn(append(append([]string{"dump"}, args...), dir)...)
		require.Equal(t, exitOK, status, errs)
		for line := range strings.Lines(out) {
			var m dumpLine
			require.NoError(t, json.Unmarshal([]byte(line), &m))
			all = append(all, m)
		}
		return all
	}
	require.Len(t, lines(), 4)
	jobs := lines("-queue", "jobs")
	require.Len(t, jobs, 3)
	require.Equal(t, []any{"first", "text", 2, "ready", map[string]any{"n": 1.0}},
		[]any{jobs[0].ID, jobs[0].Body, jobs[0].Level, jobs[0].State, jobs[0].Headers})
	require.Equal(t, []byte{0xff, 0xfe}, jobs[1].Base64)
	require.Equal(t, []any{"third", "delayed", "g", 1000.0}, []any{jobs[2].ID, jobs[2].State, jobs[2].GroupID, jobs[2].TimeoutMS})
	require.WithinDuration(t, time.Now().Add(time.Hour), jobs[2].ReadyAt, time.Hour)
	require.Len(t, lines("-state", "delayed"), 1)
	require.Len(t, lines("-queue", "jobs", "-limit", "1"), 1)
	dead := lines("-queue", bourse.ParkingQueue)
	require.Equal(t, []any{"bad", "rejected", "no"}, []any{dead[0].ID, dead[0].Deaths[0].Reason, dead[0].Deaths[0].Note})
}

// A queue with shards is shown as one queue, and each of its messages appears once.
func TestShards(t *testing.T) {
	dir := t.TempDir()
	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir})
	require.NoError(t, err)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "orders", Shards: 4}))
	for range 20 {
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "orders"}))
	}
	require.NoError(t, b.Close())
	_, out, _ := bourseOn("check", dir)
	require.Contains(t, out, "2 queues, 20 messages")
	_, out, _ = bourseOn("dump", dir)
	require.Equal(t, 20, strings.Count(out, `{"queue":"orders",`))
}

func TestDamage(t *testing.T) {
	dir := filled(t)
	logs, err := filepath.Glob(filepath.Join(dir, "*.log"))
	require.NoError(t, err)
	spoilt := false
	for _, name := range logs {
		b, err := os.ReadFile(name)
		require.NoError(t, err)
		if i := bytes.Index(b, []byte("text")); i >= 0 {
			b[i] ^= 1
			require.NoError(t, os.WriteFile(name, b, 0o600))
			spoilt = true
		}
	}
	require.True(t, spoilt)
	status, out, errs := bourseOn("check", dir)
	require.Equal(t, exitCorrupt, status)
	require.Contains(t, out+errs, ".log")
}

func TestUnknown(t *testing.T) {
	dir := filled(t)
	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir})
	require.NoError(t, err)
	status, _, errs := bourseOn("check", dir)
	require.NoError(t, b.Close())
	require.Equal(t, exitError, status)
	require.Contains(t, errs, "in use")
	require.Equal(t, 1, strings.Count(errs, "bourse: "), errs)
	for _, args := range [][]string{
		{}, {"mend", dir}, {"check"}, {"check", dir, dir}, {"check", t.TempDir()}, {"check", filepath.Join(dir, "none")},
		{"dump", "-state", "gone", dir}, {"dump", "-queue", "none", dir}, {"dump", "-limit", "-1", dir}, {"stats", "-queue", "jobs", dir},
	} {
		status, _, errs := bourseOn(args...)
		require.Equal(t, exitError, status, args)
		require.NotEmpty(t, errs, args)
		require.LessOrEqual(t, strings.Count(errs, "bourse: "), 1, errs)
	}
}

// files returns the contents of the files in a directory, by name.
func files(t *testing.T, dir string) map[string]string {
	t.Helper()
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	all := map[string]string{}
	for _, e := range entries {
		b, err := os.ReadFile(filepath.Join(dir, e.Name()))
		require.NoError(t, err)
		all[e.Name()] = string(b)
	}
	return all
}

func TestNodeDirectoryNamesItsProgram(t *testing.T) {
	for _, mark := range []string{"raft+log", "dragonboat.ds"} {
		dir := t.TempDir()
		require.NoError(t, os.WriteFile(filepath.Join(dir, mark), nil, 0o600))
		for _, args := range [][]string{
			{"check", dir}, {"dump", dir}, {"stats", dir}, {"repair", dir}, {"compact", dir}, {"backup", dir, t.TempDir()},
			{"publish", dir, "q", "x"}, {"serve", "-http", "off", "-dir", dir},
		} {
			status, _, errs := bourseOn(args...)
			require.Equal(t, exitError, status, args)
			require.Contains(t, errs, "go install -C bourse/replicate ./cmd/bourse-node", args)
		}
		require.Len(t, files(t, dir), 1)
	}
}
