package cluster

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/diskspace"
	"github.com/boursemq/bourse/replicate/internal/offline"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/storage"
)

// Goal: a cluster that was filled by Import or Restore has what a single process has after a restart, whenever the call is interrupted.
// Method: a single process on a copy of the source is the oracle. A crash is a copy of both directories, taken between two steps.

func loneConfig(t *testing.T) replicate.Config {
	cfg := newCluster(t).cfgs[1]
	cfg.Members = map[uint64]string{cfg.NodeID: cfg.RaftAddress}
	cfg.Groups = 3
	return cfg
}

func copyOfDir(t *testing.T, dir string) string {
	to := filepath.Join(dataDir(t), "copy")
	newCallers(t).ok(os.CopyFS(to, os.DirFS(dir)))
	return to
}

func openSingle(t *testing.T, dir string, clock bourse.Clock) *bourse.Broker {
	l := newCallers(t)
	e, err := bourse.NewLocalEngine(dir, bourse.LocalOptions{SegmentBytes: 1 << 20})
	l.ok(err)
	b, err := bourse.NewBroker(l.ctx, bourse.Options{Engine: e, Clock: clock})
	l.ok(err)
	t.Cleanup(func() { _ = b.Close() })
	return b
}

func openImported(t *testing.T, cfg replicate.Config) *bourse.Broker {
	l := newCallers(t)
	n, err := replicate.Start(cfg)
	l.ok(err)
	b, err := bourse.NewBroker(l.ctx, bourse.Options{Engine: n})
	l.ok(err)
	t.Cleanup(func() { _ = b.Close() })
	return b
}

// busySource returns the directory of a single process that was killed, a backup of the same state, and its holdings after a restart.
func busySource(t *testing.T) (dir string, backup []byte, want string) {
	dir = filepath.Join(dataDir(t), "killed")
	testkit.InBubble(t, func(t *testing.T) {
		var killed string
		killed, backup = runBusySource(t)
		newCallers(t).ok(os.CopyFS(dir, os.DirFS(killed)))
		want = holdings(t, openSingle(t, killed, nil), true)
	})
	return dir, backup, want
}

// runBusySource runs that process. Its wall clock is corrected, so the time of its machine is not that of the day.
func runBusySource(t *testing.T) (dir string, backup []byte) {
	l, live, now := newCallers(t), filepath.Join(dataDir(t), "live"), time.Now()
	clock := bourse.NewTestClock(now.Add(-5 * time.Hour))
	b := openSingle(t, live, clock)
	l.ok(b.Declare(l.ctx,
		bourse.Queue{Name: "jobs", Priorities: 3, Status: bourse.StatusMemory{Window: time.Hour}, Dedup: bourse.Dedup{Window: time.Hour}},
		bourse.Queue{Name: "left", AtomicSet: "pair"}, bourse.Queue{Name: "paused"}, bourse.Queue{Name: "sharded", Shards: 4},
		bourse.Queue{Name: "right", AtomicSet: "pair"}, bourse.Queue{Name: "inbox", Inbox: bourse.InboxMemory{Window: time.Hour}},
		bourse.Queue{Name: "reply", Transient: true}, bourse.Queue{Name: "deleted"}, bourse.Exchange{Name: "all", Kind: bourse.Fanout},
		bourse.Binding{Exchange: "all", Queue: "left"}, bourse.Binding{Exchange: "all", Queue: "right"},
		bourse.Binding{Exchange: "all", Queue: "paused"},
		bourse.Schedule{Name: "daily", Every: 24 * time.Hour, Message: bourse.Message{RoutingKey: "jobs"}},
	))
	clock.Set(now.Add(-time.Minute))
	l.ok(b.Delete(l.ctx, bourse.Queue{Name: "deleted"}))
	l.ok(b.Update(l.ctx, bourse.Queue{Name: "paused", MaxRetries: 7}))
	l.ok(b.Pause(l.ctx, "paused"))
	next := func(queue, id string) *bourse.Delivery {
		l.ok(b.Publish(l.ctx, bourse.Message{RoutingKey: queue, ID: id, Body: []byte(id)}))
		d, err := b.Get(l.ctx, queue)
		l.ok(err)
		return d
	}
	l.ok(next("jobs", "done").AckSync(l.ctx))
	l.ok(next("jobs", "dead").Reject("no good"))
	l.ok(next("jobs", "backoff").NackAfter(time.Hour))
	next("jobs", "unacked")
	inbox, err := b.InboxContext(l.ctx, "inbox")
	l.ok(err)
	l.ok(inbox.Done(l.ctx, next("inbox", "seen")))
	clock.Advance(time.Second) // waits for the dead letter
	large := make([]byte, 300<<10)
	_, _ = rand.Read(large)
	ms := []bourse.Message{
		{RoutingKey: "jobs", Delay: time.Hour}, {RoutingKey: "jobs", DeliverAt: now.Add(2 * time.Hour)},
		{RoutingKey: "jobs", TTL: time.Hour},
		{Exchange: "all", Body: large}, {Exchange: "all", Body: bytes.Repeat([]byte("compressed"), 9000)},
	}
	for i := range 300 {
		ms = append(ms, bourse.Message{Exchange: "all", Body: large[i : i+1000], Headers: map[string]any{"i": i}},
			bourse.Message{RoutingKey: []string{"jobs", "sharded"}[i%2], Priority: uint8(i % 3), GroupID: fmt.Sprint(i % 7)})
	}
	l.ok(b.PublishBatch(l.ctx, ms))
	var archive bytes.Buffer
	l.ok(b.Compact(l.ctx)) // the rest is in the log behind a checkpoint
	l.ok(b.PublishAtomic(l.ctx, []bourse.Message{{RoutingKey: "left", Body: []byte("1")}, {RoutingKey: "jobs", Body: []byte("2")}}))
	l.ok(b.Backup(l.ctx, &archive))
	for dir == "" { // the log may rename a spare segment meanwhile
		to := filepath.Join(dataDir(t), "killed")
		if err := os.CopyFS(to, os.DirFS(live)); !errors.Is(err, os.ErrNotExist) {
			l.ok(err)
			dir = to
		}
	}
	return dir, archive.Bytes()
}

// holdings lists what a broker has. Times are left out for a source whose clock is ahead, since they then depend on when it was opened.
func holdings(t *testing.T, b *bourse.Broker, times bool) string {
	var out strings.Builder
	l := newCallers(t)
	for range b.Browse(l.ctx, bourse.ParkingQueue, bourse.BrowseOptions{}) { // waits until a node has caught up
	}
	queues := []string{bourse.ParkingQueue}
	for _, d := range inspect.Declarations(t, b) {
		fmt.Fprintf(&out, "%+v\n", d)
		if q, ok := d.(bourse.Queue); ok {
			queues = append(queues, q.Name)
		}
	}
	for _, queue := range queues {
		for m, err := range b.Browse(l.ctx, queue, bourse.BrowseOptions{}) {
			l.ok(err)
			fmt.Fprintln(&out, queue, m.ID, m.State, m.Level, m.GroupID, m.Headers, m.Deliveries, m.Failures, m.LastError, len(m.Deaths),
				len(m.Body), crc32.ChecksumIEEE(m.Body))
			if times {
				fmt.Fprintln(&out, m.EnqueuedAt.UTC(), m.ReadyAt.UTC(), m.ExpiresAt.UTC(), m.Deaths)
			}
		}
		s, _ := inspect.QueueStats(t, b, queue)
		fmt.Fprintln(&out, queue, s.Paused, s.Bytes, s.Enqueued, s.Acked, s.IDs, s.InboxIDs)
		configured, err := b.ConfiguredGroups(l.ctx, queue, "", 10)
		l.ok(err)
		for _, g := range configured {
			fmt.Fprintln(&out, g.ID, g.Paused, g.Limits)
		}
	}
	for _, s := range inspect.Stats(t, b).Schedules {
		if times {
			fmt.Fprintln(&out, s.Name, s.Next.UTC(), s.Fired)
		}
	}
	return out.String()
}

func sameHoldings(t *testing.T, want, got string) {
	t.Helper()
	wanted, found := strings.Split(want, "\n"), strings.Split(got, "\n")
	for i := range min(len(wanted), len(found)) {
		if wanted[i] != found[i] {
			t.Fatalf("line %d is\n%s\nwant\n%s", i+1, found[i], wanted[i])
		}
	}
	if len(wanted) != len(found) {
		t.Fatalf("%d lines, want %d", len(found), len(wanted))
	}
}

func TestImportBringsEverything(t *testing.T) {
	t.Parallel()
	dir, backup, want := busySource(t)
	for name, fill := range map[string]func(context.Context, replicate.Config) error{
		"Import": func(ctx context.Context, cfg replicate.Config) error { return replicate.Import(ctx, cfg, dir) },
		"Restore": func(ctx context.Context, cfg replicate.Config) error {
			return replicate.Restore(ctx, cfg, bytes.NewReader(backup))
		},
	} {
		simulateCase(t, name, func(t *testing.T) {
			l, cfg := newCallers(t), loneConfig(t)
			l.ok(fill(l.ctx, cfg))
			l.equal("true", datadir.Exists(cfg.Dir, datadir.FeaturesFile))
			b := openImported(t, cfg)
			sameHoldings(t, want, holdings(t, b, true))
			left, _ := inspect.QueueStats(t, b, "left")
			right, _ := inspect.QueueStats(t, b, "right")
			jobs, _ := inspect.QueueStats(t, b, "jobs")
			l.equal("true false", left.Shard == right.Shard, left.Shard == jobs.Shard)
			status, err := b.Status(l.ctx, "jobs", "done")
			l.ok(err)
			l.equal("done", status.State)
			l.ok(b.Publish(l.ctx, bourse.Message{RoutingKey: "jobs", ID: "done"}))
			jobs, _ = inspect.QueueStats(t, b, "jobs")
			l.equal("1", jobs.Duplicates)

			// New entries must not take the refs of imported messages.
			l.ok(b.Declare(l.ctx, bourse.Queue{Name: "new"}, bourse.Binding{Exchange: "all", Queue: "new"}))
			for i := range 20 {
				l.ok(b.Publish(l.ctx, bourse.Message{Exchange: "all", Body: []byte{byte(i)}}))
				d, err := b.Get(l.ctx, "left")
				l.ok(err)
				l.ok(d.AckSync(l.ctx))
			}
			used := holdings(t, b, true)
			l.ok(b.Close())
			before := tree(t, cfg.Dir)
			l.ok(fill(l.ctx, cfg))
			l.equal("true", before == tree(t, cfg.Dir))
			sameHoldings(t, used, holdings(t, openImported(t, cfg), true))
		})
	}
}

func TestImportOfEarlierReleases(t *testing.T) {
	t.Parallel()
	for _, name := range []string{
		"golden/closed", "golden/killed", "goldenjobs/killed", "goldenrules/first", "goldenrules/jobs", "goldenamqp/killed",
		"goldendurable/killed", "goldentenants/killed", "goldenrecords/killed",
	} {
		simulateCase(t, name, func(t *testing.T) {
			l, cfg, golden := newCallers(t), loneConfig(t), filepath.Join(repositoryRoot, "testdata", name)
			single := openSingle(t, copyOfDir(t, golden), nil)
			l.ok(replicate.Import(l.ctx, cfg, copyOfDir(t, golden)))
			b := openImported(t, cfg)
			var want, got string
			poll(func() bool { // both may still move dead letters
				want, got = holdings(t, single, false), holdings(t, b, false)
				return want == got
			})
			sameHoldings(t, want, got)
		})
	}
}

// opensAlone reports whether a single process can run in a copy of dir.
func opensAlone(t *testing.T, dir string) bool {
	e, err := bourse.NewLocalEngine(copyOfDir(t, dir), bourse.LocalOptions{SegmentBytes: 1 << 20})
	if err == nil {
		return e.Close() == nil
	}
	newCallers(t).is(err, bourse.ErrForeignDir)
	return false
}

func TestImportSurvivesACrash(t *testing.T) {
	t.Parallel()
	dir, backup, want := busySource(t)
	for name, call := range map[string]func(ctx context.Context, cfg replicate.Config, dir string) error{
		"Import": replicate.Import,
		"Restore": func(ctx context.Context, cfg replicate.Config, _ string) error {
			return replicate.Restore(ctx, cfg, bytes.NewReader(backup))
		},
	} {
		source, kept, crashes := copyOfDir(t, dir), t, map[string][2]string{}
		var first replicate.Config
		run := func(t *testing.T, cfg replicate.Config, source string, reached func(string)) {
			seamsIn(&cfg).Importing = reached
			seamsIn(&cfg).Log.Storage.SegmentBytes = 1 << 20
			newCallers(t).ok(call(ctxOf(t), cfg, source))
		}
		testkit.InBubble(t, func(t *testing.T) {
			first = loneConfig(t)
			run(t, first, source, func(step string) {
				for _, taken := crashes[step]; !taken; _, taken = crashes[step] {
					node, single := dataDir(kept), dataDir(kept)     // they outlive the bubble
					if os.CopyFS(node, os.DirFS(first.Dir)) == nil { // else the log has renamed a spare segment meanwhile
						newCallers(t).ok(os.CopyFS(single, os.DirFS(source)))
						crashes[step] = [2]string{node, single}
					}
				}
			})
		})
		for step, dirs := range crashes {
			simulateCase(t, name+"/"+step, func(t *testing.T) {
				l, cfg := newCallers(t), loneConfig(t)
				cfg.Dir = dirs[0]
				cfg.Cluster = first.Cluster
				_, err := replicate.Start(cfg)
				l.is(err, datadir.ErrHalfFilled)
				l.is(err, bourse.ErrForeignDir)
				l.equal("true", opensAlone(t, dirs[1]) == (name == "Restore" || step != "committing"))
				run(t, cfg, dirs[1], func(string) {})
				l.equal("true false", opensAlone(t, dirs[1]) == (name == "Restore"), datadir.Exists(cfg.Dir, offline.UnpackedFolder))
				sameHoldings(t, want, holdings(t, openImported(t, cfg), true))
			})
		}
	}
}

func TestImportRollback(t *testing.T) { simulate(t, testImportRollback) }

func testImportRollback(t *testing.T) {
	l, cfg, dir := newCallers(t), loneConfig(t), filepath.Join(dataDir(t), "data")
	backup := singleProcess(t, dir)
	before := tree(t, dir)
	l.ok(replicate.Import(l.ctx, cfg, dir))
	_, err := bourse.Repair(l.ctx, dir)
	l.is(err, bourse.ErrForeignDir)
	l.is(replicate.Import(l.ctx, loneConfig(t), dir), replicate.ErrNothingToImport) // a second cluster would run the jobs again
	l.is(replicate.Restore(l.ctx, cfg, bytes.NewReader(backup)), bourse.ErrForeignDir)
	l.ok(replicate.Import(l.ctx, cfg, dir+".deleted"))

	l.ok(os.Rename(filepath.Join(dir, "FORMAT.imported"), filepath.Join(dir, "FORMAT")))
	l.ok(os.Remove(filepath.Join(dir, "IMPORTED")))
	l.equal("true", tree(t, dir) == before)
	l.is(replicate.Import(l.ctx, cfg, dir), bourse.ErrForeignDir) // it may have got new jobs
	l.ok(os.RemoveAll(cfg.Dir))
	l.ok(replicate.Import(l.ctx, cfg, dir))
}

func TestImportRefusals(t *testing.T) { simulate(t, testImportRefusals) }

func testImportRefusals(t *testing.T) {
	l, cfg, dir := newCallers(t), loneConfig(t), filepath.Join(dataDir(t), "data")
	backup, used := singleProcess(t, dir), usedNode(t, false)
	says := func(err, kind error, remedy string) {
		t.Helper()
		if !errors.Is(err, kind) || !strings.Contains(err.Error(), remedy) {
			t.Errorf("the error is %v, want %v with %q", err, kind, remedy)
		}
	}
	inPlace, before := cfg, tree(t, used.Dir)
	says(replicate.Import(l.ctx, newCluster(t).cfgs[0], dir), bourse.ErrInvalid, "Config.Join")
	for _, inPlace.Dir = range []string{dir, filepath.Dir(dir)} {
		says(replicate.Import(l.ctx, inPlace, dir), bourse.ErrForeignDir, "Set Config.Dir to a new, empty directory")
	}
	says(replicate.Import(l.ctx, cfg, dir+".missing"), replicate.ErrNothingToImport, "does not exist")
	says(replicate.Import(l.ctx, cfg, dataDir(t)), replicate.ErrNothingToImport, "has no data")
	says(replicate.Import(l.ctx, cfg, filepath.Dir(dir)), bourse.ErrForeignDir, `its folder "data"`)
	says(replicate.Import(l.ctx, cfg, used.Dir), bourse.ErrForeignDir, "replicate.Restore")
	says(replicate.Import(l.ctx, used, dir), bourse.ErrForeignDir, "already holds")
	says(replicate.Restore(l.ctx, used, bytes.NewReader(backup)), bourse.ErrForeignDir, "already holds")
	running := openSingle(t, dir, nil)
	says(replicate.Import(l.ctx, cfg, dir), bourse.ErrDirInUse, "stop the single process")
	l.ok(running.Publish(l.ctx, bourse.Message{RoutingKey: "jobs", Body: []byte("intact")}))
	l.ok(running.Close())
	l.equal("false true", datadir.Exists(cfg.Dir), before == tree(t, used.Dir))

	corrupt := copyOfDir(t, dir)
	segments, _ := filepath.Glob(filepath.Join(corrupt, "*.log"))
	for _, path := range segments {
		b, err := os.ReadFile(path)
		l.ok(errors.Join(err, os.WriteFile(path, bytes.ReplaceAll(b, []byte("intact"), []byte("broken")), 0o600)))
	}
	says(replicate.Import(l.ctx, cfg, corrupt), bourse.ErrStorage, "bourse repair")
	says(replicate.Restore(l.ctx, cfg, bytes.NewReader(backup[:len(backup)/2])), bourse.ErrStorage, "truncated")
	for _, step := range []string{"begun", "copied"} {
		filling, full := cfg, false
		seamsIn(&filling).Importing = func(now string) { full = full || now == step }
		seamsIn(&filling).FreeSpace = func(dir string) (int64, error) {
			if full {
				return diskspace.DefaultMinFree, nil
			}
			return storage.OS.Free(dir)
		}
		says(replicate.Import(l.ctx, filling, dir), bourse.ErrDiskFull, "make room")
	}
	_, err := replicate.Start(cfg)
	says(err, bourse.ErrForeignDir, "call it again")
	l.equal("false true", datadir.Exists(cfg.Dir, datadir.LogFolder), opensAlone(t, dir))
	l.ok(replicate.Restore(l.ctx, cfg, bytes.NewReader(backup)))
	says(replicate.Restore(l.ctx, cfg, bytes.NewReader(backup[512:])), bourse.ErrForeignDir, "another source")
}

// TestImportMemory measures the peak resident size of a child process.
func TestImportMemory(t *testing.T) {
	const childEnv = "BOURSE_IMPORT_CHILD"
	if !*long || runtime.GOOS != "linux" {
		t.Skip("needs -long, and Linux")
	}
	l, ctx, cfg := newCallers(t), t.Context(), loneConfig(t)
	cfg.Groups = 0
	cfg.Cluster = ""
	if args := strings.Split(os.Getenv(childEnv), "\n"); len(args) == 2 {
		cfg.Dir = args[0]
		if args[1] == "" {
			l.ok(replicate.Restore(ctx, cfg, os.Stdin))
		} else {
			l.ok(replicate.Import(ctx, cfg, args[1]))
		}
		status, err := os.ReadFile("/proc/self/status")
		l.ok(err)
		_, peak, _ := strings.Cut(string(status), "VmHWM:")
		fmt.Println(strings.Fields(peak)[0])
		return
	}
	messages, size, queues, dir := 5_000_000, *backlogBody, 40, filepath.Join(t.TempDir(), "single")
	b, err := bourse.NewBroker(ctx, bourse.Options{Dir: dir})
	l.ok(err)
	batch := make([]bourse.Message, 1000)
	for i := range batch {
		batch[i] = bourse.Message{RoutingKey: fmt.Sprint("q", i%queues), Body: make([]byte, size)}
		l.ok(b.Declare(ctx, bourse.Queue{Name: batch[i].RoutingKey}))
	}
	for range messages / len(batch) {
		l.ok(b.PublishBatch(ctx, batch))
	}
	measure := func(call, source string, stdin io.Reader) {
		child, began := exec.CommandContext(ctx, os.Args[0], "-long", "-test.run=^TestImportMemory$"), time.Now()
		child.Env = append(os.Environ(), "GOGC=100", childEnv+"="+cfg.Dir+"\n"+source)
		child.Stdin = stdin
		out, err := child.CombinedOutput()
		var peakKiB int
		if _, unread := fmt.Sscan(string(out), &peakKiB); err != nil || unread != nil || peakKiB<<10 > 400e6 {
			t.Fatalf("%s: %v; the peak in KiB is %s", call, err, out)
		}
		t.Logf("%s of %d messages: %d MB, %v", call, messages, peakKiB<<10/1e6, time.Since(began))
		node, waiting := openImported(t, cfg), 0
		for i := range queues {
			s, _ := inspect.QueueStats(t, node, fmt.Sprint("q", i))
			waiting += s.Ready
		}
		l.equal(fmt.Sprint(messages), waiting)
		l.ok(errors.Join(node.Close(), os.RemoveAll(cfg.Dir)))
	}
	r, w := io.Pipe()
	go func() { _ = w.CloseWithError(b.Backup(ctx, w)) }() // ends when the child has read all, or with the test
	measure("Restore", "", r)
	l.ok(b.Close())
	measure("Import", dir, nil)
}
