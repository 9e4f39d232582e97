package suites_test

// This file lets the child of TestKill kill itself at a named point: before a call of the file system, after it, or in the middle of a
// write. The parent chooses the point by its seed and passes it in the environment. The child reports when it has reached the point, and
// dies. Some children are followed by one that only opens and closes the directory, and dies on the way.

import (
	"fmt"
	"io"
	"math/rand"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

const killPointEnv = "BOURSE_KILL_POINT" // a killPoint; empty: none

// killPoints lists the calls, each with the highest occurrence that may be chosen. Most processes make that many such calls.
var killPoints = []struct {
	call string
	most int
}{
	{"sync", 40}, {"write", 40}, {"syncdir", 8}, {"rename", 1}, {"remove", 4}, {"truncate", 2}, {"create a segment", 3},
	{"write a checkpoint", 3}, {"sync a checkpoint", 2}, {"name a checkpoint", 2},
}

var killSides = []string{"before", "behind"}

// killPoint is the n-th call of a kind.
type killPoint struct {
	where string // side and call
	n     int
}

func (p killPoint) String() string { return fmt.Sprintf("%d %s", p.n, p.where) }

// drawKillPoint chooses a kind of call, and one of its first occurrences, up to most.
func drawKillPoint(rng *rand.Rand, most int) killPoint {
	p := killPoints[rng.Intn(len(killPoints))]
	return killPoint{killSides[rng.Intn(len(killSides))] + " " + p.call, 1 + rng.Intn(min(p.most, most))}
}

// recovery starts a process that opens and closes what the last one left. It dies at a kill point if it reaches one.
func (r *killRun) recovery(gen int) {
	cmd := exec.Command(os.Args[0], "-test.run=^TestKillChild$", "-test.timeout="+testenv.Limit.String())
	point := drawKillPoint(r.rng, 4)
	cmd.Env = append(os.Environ(), fmt.Sprintf("%s=recover|%s|%d", killEnv, r.dir, gen), killPointEnv+"="+point.String())
	out, err := cmd.Output()
	where := "@ died " + point.where + "\n"
	if strings.Contains(string(out), where) {
		r.model.points[point.where]++
		r.recoveries++
		return
	}
	require.NoError(r.t, err, "%s; %s", out, r.replay)
}

// killFS wraps a file system. Before and after each call it calls at, with the side and the call as in killPoint.
type killFS struct {
	storage.FS
	at func(where string)
}

// fsToDieIn returns the file system that the environment asks for.
func fsToDieIn() storage.FS {
	var point killPoint
	number, where, ok := strings.Cut(os.Getenv(killPointEnv), " ")
	if _, err := fmt.Sscan(number, &point.n); !ok || err != nil {
		return storage.OS
	}
	point.where = where
	calls := new(atomic.Int64) // calls that match the point so far
	return &killFS{storage.OS, func(where string) {
		if where == point.where && calls.Add(1) == int64(point.n) {
			dieAt(where)
		}
	}}
}

func dieAt(where string) {
	_, _ = os.Stdout.WriteString("@ died " + where + "\n")
	if self, err := os.FindProcess(os.Getpid()); err == nil {
		_ = self.Kill()
	}
	select {}
}

// OpenRoot implements storage.Rooter: the directory is held open, as without a point.
func (f *killFS) OpenRoot(dir string) (storage.Root, error) {
	root, err := f.FS.(storage.Rooter).OpenRoot(dir)
	return killRoot{&killFS{root, f.at}, root}, err
}

type killRoot struct {
	*killFS
	io.Closer
}

func (f *killFS) around(call string, do func() error) error {
	f.at("before " + call)
	err := do()
	f.at("behind " + call)
	return err
}

func isCheckpoint(name string) bool { return strings.Contains(name, ".ckpt") }

func (f *killFS) Mkdir(dir string) error {
	return f.around("mkdir", func() error { return f.FS.Mkdir(dir) })
}

func (f *killFS) Create(name string) (file storage.File, err error) {
	call := "create"
	if strings.HasSuffix(name, ".log") {
		call = "create a segment"
	}
	err = f.around(call, func() error { file, err = f.FS.Create(name); return err })
	return &killFile{file, f, name}, err
}

func (f *killFS) Open(name string) (storage.File, error) {
	file, err := f.FS.Open(name)
	return &killFile{file, f, name}, err
}

func (f *killFS) Rename(from, to string) error {
	call := "rename"
	if isCheckpoint(to) {
		call = "name a checkpoint"
	}
	return f.around(call, func() error { return f.FS.Rename(from, to) })
}

func (f *killFS) Remove(name string) error {
	return f.around("remove", func() error { return f.FS.Remove(name) })
}

func (f *killFS) SyncDir(dir string) error {
	return f.around("syncdir", func() error { return f.FS.SyncDir(dir) })
}

type killFile struct {
	storage.File
	fs   *killFS
	name string
}

func (f *killFile) call(op string) string {
	if isCheckpoint(f.name) {
		return op + " a checkpoint"
	}
	return op
}

// WriteAt writes in two pieces, so that a kill before the second one tears the write.
func (f *killFile) WriteAt(b []byte, offset int64) (n int, err error) {
	half := len(b) / 2
	n, err = f.File.WriteAt(b[:half], offset)
	if err != nil {
		return n, err
	}
	err = f.fs.around(f.call("write"), func() error {
		n, err = f.File.WriteAt(b[half:], offset+int64(half))
		return err
	})
	return half + n, err
}

func (f *killFile) Sync() error { return f.fs.around(f.call("sync"), f.File.Sync) }

func (f *killFile) Truncate(size int64) error {
	return f.fs.around("truncate", func() error { return f.File.Truncate(size) })
}
