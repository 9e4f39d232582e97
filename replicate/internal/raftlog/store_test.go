package raftlog

import (
	"errors"
	"flag"
	"math/rand/v2"
	"strings"
	"syscall"
	"testing"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

// Goal: what a call has saved is there after any crash, and what has changed is reported. Method: the workload of model_test.go on a file
// system in memory, with small segments, so that checkpoints and compaction are always at work.

var long = flag.Bool("long", false, "run all tests in their full size")

func sized(usual, full int) int {
	if *long {
		return full
	}
	return usual
}

func random(seed int) *rand.Rand { return rand.New(rand.NewPCG(uint64(seed), 15)) }

// The power is cut at each call of the file system. Work goes on from some of these disks, and is cut again.
func TestCrashImages(t *testing.T) {
	type image struct {
		fs   *storage.MemFS
		want span
	}
	all, moved := 0, int64(0)
	for seed := range sized(1, 8) {
		var images []image
		fs, w, rnd := new(storage.MemFS), &workload{rnd: random(seed)}, random(seed)
		var err error
		w.s, err = openOn(&storage.FaultFS{FS: fs, Rule: func(op, _ string, _ int) error {
			if op != "read" && op != "free" {
				w.mu.Lock()
				defer w.mu.Unlock()
				images = append(images, image{fs.Crash(storage.CrashModes[rnd.IntN(len(storage.CrashModes))], rnd.IntN), w.span})
			}
			return nil
		}})
		must(t, err)
		must(t, w.run(150))
		moved += w.s.Stats().Moved
		must(t, w.s.Close())
		for i, at := range images {
			for life := 0; life == 0 || life == 1 && i%5 == 0; life++ {
				next, err := resume(at.fs, at.want, rnd)
				if err != nil {
					t.Fatalf("seed %d, image %d, life %d: %v", seed, i, life, err)
				}
				must(t, next.run(5))
				at = image{at.fs.Crash(storage.CrashRandom, rnd.IntN), next.span}
				must(t, next.s.Close())
				all++
			}
		}
	}
	t.Logf("%d images, %d records moved", all, moved)
}

// A call fails, or the disk is full from then on. Nothing is lost that was saved without an error.
func TestFailingCalls(t *testing.T) {
	failed := 0
	for call := 1; call < 400; call += sized(7, 1) {
		fs, w := new(storage.MemFS), &workload{rnd: random(call)}
		var err error
		w.s, err = openOn(&storage.FaultFS{FS: fs, Rule: func(_, _ string, n int) error {
			if n != call {
				return nil
			}
			if call%3 == 2 {
				fs.SetCapacity(max(fs.Used(), 1))
			}
			return []error{syscall.EIO, storage.ErrShortWrite, nil}[call%3]
		}})
		if err == nil && w.run(100) != nil {
			failed++
		}
		after := fs.Crash(storage.CrashRandom, w.rnd.IntN)
		if err == nil {
			_ = w.s.Close()
		}
		after.SetCapacity(1 << 30)
		w, err = resume(after, w.span, w.rnd)
		if err != nil {
			t.Fatalf("call %d: %v", call, err)
		}
		must(t, errors.Join(w.run(5), w.s.Close()))
	}
	if failed == 0 {
		t.Error("no call has reported a fault")
	}
}

// A file of a log that was closed or killed gets corrupted. The log must then be intact, or report an error that names a file.
func TestCorruption(t *testing.T) {
	n, told := sized(100, 1500), 0
	for seed := range n {
		fs, rnd := new(storage.MemFS), random(seed)
		w, err := resume(fs, span{}, rnd)
		must(t, err)
		must(t, w.run(10+rnd.IntN(60)))
		must(t, w.s.SetNode([]byte("the last write, which may look torn")))
		killed := fs.Crash(storage.CrashKilled, rnd.IntN)
		must(t, w.s.Close())
		if seed%2 == 0 {
			fs = killed
		}
		what := corruptFile(t, fs, rnd)
		w, err = resume(fs, w.span, rnd)
		if bad, ok := errors.AsType[*storage.CorruptError](err); ok && bad.File != "" {
			told++
		} else if err != nil {
			t.Errorf("seed %d, %s: %v", seed, what, err)
		} else {
			must(t, w.s.Close())
		}
	}
	t.Logf("%d corrupt logs, %d reported, the others whole", n, told)
	if told == 0 {
		t.Error("no corruption has mattered")
	}
}

func corruptFile(t *testing.T, fs *storage.MemFS, rnd *rand.Rand) string {
	names, err := fs.ReadDir("log")
	must(t, err)
	name := ""
	for !strings.HasSuffix(name, ".log") && !strings.HasSuffix(name, ".ckpt") {
		name = "log/" + names[rnd.IntN(len(names))]
	}
	f, err := fs.Open(name)
	must(t, err)
	defer f.Close()
	size, err := f.Size()
	must(t, err)
	switch how, at, b := rnd.IntN(4), rnd.Int64N(max(size, 1)), []byte{0}; {
	case how == 0 || size == 0:
		must(t, fs.Remove(name))
		return name + " removed"
	case how == 1:
		must(t, f.Truncate(at))
		return name + " cut"
	default:
		_, err = f.ReadAt(b, at)
		must(t, err)
		_, err = f.WriteAt([]byte{b[0] ^ 1<<rnd.IntN(8)}, at)
		must(t, err)
		return name + " changed"
	}
}

// Idle groups have an entry in each segment, while the others work for long. The directory stays small, and all is still there.
func TestSoakBesideIdleGroups(t *testing.T) {
	testenv.NoLeaks(t)
	fs := &storage.MemFS{Volatile: true}
	w, err := resume(fs, span{}, random(1))
	must(t, err)
	idle := uint64(sized(200, 2000))
	for g := range idle {
		u := pb.Update{ShardID: 100 + g, State: pb.State{Term: 1}, EntriesToSave: []pb.Entry{{Index: 1, Term: 1, Cmd: []byte{byte(g)}}}}
		must(t, errors.Join(w.s.SaveRaftState([]pb.Update{u}, 1), w.run(10)))
	}
	testenv.Until(t, func() bool { return w.s.Stats().Segments < int(idle/4) }, "the space is given back")
	for g := range idle {
		got, _, err := w.s.IterateEntries(nil, 0, 100+g, 0, 1, 2, 1000)
		if err != nil || len(got) != 1 || got[0].Cmd[0] != byte(g) {
			t.Fatalf("idle group %d has %v: %v", g, got, err)
		}
		must(t, w.s.RemoveNodeData(100+g, 0))
	}
	must(t, w.s.Close())
	w, err = resume(fs, w.span, w.rnd)
	must(t, err)
	must(t, w.s.Close())
}

func TestOneSyncForAllGroups(t *testing.T) {
	s, err := Open("log", Options{Storage: storage.Options{FS: new(storage.MemFS), SegmentBytes: 1 << 20}})
	must(t, err)
	defer func() { must(t, s.Close()) }()
	var entries, commits []pb.Update
	for g := range uint64(64) {
		entries = append(entries, pb.Update{ShardID: g, State: pb.State{Term: 1}, EntriesToSave: []pb.Entry{{Index: 1, Term: 1}}})
		commits = append(commits, pb.Update{ShardID: g, State: pb.State{Term: 1, Commit: 1}})
	}
	before := s.Stats().Syncs
	must(t, errors.Join(s.SaveRaftState(entries, 1), s.SaveRaftState(commits, 1)))
	if n := s.Stats().Syncs - before; n != 1 {
		t.Errorf("%d syncs", n)
	}
}

// Compaction may move what Put has stored, behind a checkpoint and before the snapshot that names it.
func TestPutOutlivesCheckpoint(t *testing.T) {
	fs := new(storage.MemFS)
	s, err := openOn(fs)
	must(t, err)
	defer func() { must(t, s.Close()) }()
	blocks, err := s.Put(1, []byte("body"))
	must(t, err)
	s.mu.Lock()
	state := s.viewLocked().encode()
	s.mu.Unlock()
	again := &Store{log: s.log, temporary: map[storage.Position]int{}}
	must(t, again.restoreLocked(state))
	if again.temporary[blocks[0].Pos] != 1 {
		t.Error("a replay would not follow the record when it moves")
	}
}

// A follower gains on a busy group, but not at full speed. In a quiet one nothing holds it back.
func TestAllowance(t *testing.T) {
	var a allowance
	now, added, read := time.Unix(1, 0), int64(0), int64(0)
	for range 1000 {
		now = now.Add(5 * time.Millisecond)
		added = added + 300<<10
		n := min(a.left(added, now), readAtOnce)
		a.bytes -= n
		read += n
	}
	if read < 2*added || read > added*9/4 || a.left(added, now.Add(time.Second)) < readAtOnce {
		t.Errorf("%d bytes read while %d were added; then %d allowed", read, added, a.bytes)
	}
}
