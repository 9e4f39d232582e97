package api_test

// This file has the helpers that let the tests wait without sleeping. Most come from internal/test/brokertest, which the long suites use
// too. Only this package has a file system whose fsyncs can be blocked, and an engine with hooks.

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"sync"
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/admit"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

// repositoryRoot is the path from this package to the root of the repository, which has the golden data.
const repositoryRoot = "../../.."

type lookContext = brokertest.NoWaitContext

var (
	ctx = context.Background()

	newClock  = brokertest.NewClock
	advance   = brokertest.Advance
	barrier   = brokertest.Barrier
	noLeaks   = testenv.NoLeaks
	onFS      = brokertest.OnFS
	crashed   = brokertest.Crashed
	send      = brokertest.Send
	consume   = brokertest.Consume
	next      = brokertest.Next
	nothing   = brokertest.Nothing
	drain     = brokertest.Drain
	stats     = brokertest.Stats
	openFault = brokertest.OpenSmall
	fillUp    = brokertest.FillUp
	flip      = brokertest.Flip
	stored    = brokertest.Stored
	settled   = brokertest.Settled

	// These are for tests in synctest bubbles.
	bubble      = brokertest.Bubble
	elapse      = brokertest.Elapse
	takes       = brokertest.Takes
	queuesLike  = brokertest.QueuesLike
	backlog     = brokertest.Backlog
	startQueues = brokertest.StartQueues
)

func init() {
	brokertest.Resting = atRest
	flag.BoolFunc("remote", "reach the brokers that brokertest.Open makes through package remote", func(string) error {
		throughRemote = true
		brokertest.Wrap = func(far *bourse.Broker, opts bourse.Options) (*bourse.Broker, error) {
			near, err := remotetest.Through(far, opts)
			behind.Store(near, far)
			return near, err
		}
		return nil
	})
}

var throughRemote bool

// outlastLease is called after a crash. Under the flag -remote, the deliveries of the dead client stay with it for one lease.
func outlastLease(t *testing.T, b *bourse.Broker, clock *bourse.TestClock) {
	if throughRemote {
		advance(t, b, clock, remotetest.ThroughLease)
	}
}

// inProcessOnly skips a test under the flag -remote.
func inProcessOnly(t *testing.T, why string) {
	if throughRemote {
		t.Skip(why)
	}
}

// heldFS is an in-memory file system whose fsyncs block while it is held.
type heldFS struct {
	*storage.MemFS
	mu   sync.Mutex
	free sync.Cond
	held bool
}

func newHeldFS() *heldFS {
	f := &heldFS{MemFS: new(storage.MemFS)}
	f.free.L = &f.mu
	return f
}

func (f *heldFS) hold(on bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.held = on
	f.free.Broadcast()
}

func (f *heldFS) Create(name string) (storage.File, error) {
	file, err := f.MemFS.Create(name)
	return heldFile{file, f}, err
}

func (f *heldFS) Open(name string) (storage.File, error) {
	file, err := f.MemFS.Open(name)
	return heldFile{file, f}, err
}

type heldFile struct {
	storage.File
	fs *heldFS
}

func (f heldFile) Sync() error {
	f.fs.mu.Lock()
	for f.fs.held {
		f.fs.free.Wait()
	}
	f.fs.mu.Unlock()
	return f.File.Sync()
}

// hookedEngine calls propose before every proposal and closing before the log is closed.
type hookedEngine struct {
	bourse.Engine
	propose, closing func()
}

func (e *hookedEngine) Open(ctx context.Context, logNumber uint64, m logapi.Machine) (logapi.Log, error) {
	log, err := e.Engine.Open(ctx, logNumber, m)
	return hookedLog{log, e}, err
}

type hookedLog struct {
	logapi.Log
	e *hookedEngine
}

func (l hookedLog) Propose(p logapi.Proposal) error {
	l.e.propose()
	return l.Log.Propose(p)
}

func (l hookedLog) Close() error {
	l.e.closing()
	return l.Log.Close()
}

// open is brokertest.Open. Opening a directory reads a whole segment and fills others with zeros, which takes longer than most tests do.
// So only the long sizes have segments of the default size.
func open(t testing.TB, opts bourse.Options, ds ...bourse.Declaration) *bourse.Broker {
	t.Helper()
	segment := testenv.Size(256<<10, 0)
	files := simulatedDisk(opts.Dir)
	staysAsItIs := segment == 0 || opts.Dir == "" || opts.Engine != nil || opts.Preallocate > 1
	if staysAsItIs && files == nil {
		return brokertest.Open(t, opts, ds...)
	}
	if files != nil {
		opts.MinFreeDisk = cmp.Or(opts.MinFreeDisk, -1) // it does not know its free space, which would be logged
	}
	noLeaks(t) // the engine starts before Open looks at the goroutines
	e, err := bourse.NewLocalEngine(opts.Dir, bourse.LocalOptions{
		SegmentBytes: segment, Logger: opts.Logger, DirWait: opts.DirWait, Clock: opts.Clock, Preallocate: opts.Preallocate,
		MinFreeDisk: opts.MinFreeDisk, CacheBytes: admit.CacheOf(opts.MemoryLimit), FS: files,
	})
	if err != nil {
		t.Fatal(err)
	}
	opts.Engine = e
	opts.Dir = ""
	return brokertest.Open(t, opts, ds...)
}

// simulatedDisks has the file system of each simulatedDir.
var simulatedDisks sync.Map

// simulatedDir is TempDir for a directory that only open uses. It is in memory, and no real file system accepts its name.
func simulatedDir(t testing.TB) string {
	disk := &storage.MemFS{Volatile: true}
	dir := fmt.Sprintf("\x00%p", disk)
	simulatedDisks.Store(dir, disk)
	t.Cleanup(func() { simulatedDisks.Delete(dir) })
	return dir
}

// simulatedDisk returns the file system of a simulatedDir, and nil for any other directory.
func simulatedDisk(dir string) storage.FS {
	found, _ := simulatedDisks.Load(dir)
	disk, _ := found.(storage.FS)
	return disk
}
