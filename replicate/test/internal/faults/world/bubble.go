package world

import (
	"context"
	"math/rand/v2"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/test/buckettest"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/test/simnet"
	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
)

// Bubble is a world inside a testing/synctest bubble. Its processes are goroutines, and its volumes are directories.
type Bubble struct {
	*simnet.Network

	// IgnoreSync plants a bug: the disks of processes that start from now on make nothing durable.
	IgnoreSync bool
	// EarlySync plants a bug likewise: an fsync that takes time returns at its beginning. Checkpoints are spared, since a corrupt one
	// would end the run before it shows a loss.
	EarlySync bool

	root     string
	random   *rand.Rand
	store    *buckettest.Store
	machines int
	volumes  int

	processes sync.WaitGroup
}

// NewBubble returns a world whose files are below root.
func NewBubble(root string, seed uint64) *Bubble {
	return &Bubble{Network: simnet.New(), root: root, random: rand.New(rand.NewPCG(seed, 1)), store: buckettest.New().Store}
}

// Wait returns when the goroutines of all processes have ended, also of those that were killed.
func (w *Bubble) Wait() { w.processes.Wait() }

// NewMachine implements World.
func (w *Bubble) NewMachine() netip.Addr {
	w.machines++
	return machineIP(w.machines)
}

// RaftConnections implements World.
func (w *Bubble) RaftConnections(from, to netip.Addr) (open []Connection) {
	for _, c := range w.Connections(from, to) {
		if c.Port() == app.RaftPort {
			open = append(open, c)
		}
	}
	return open
}

// SegmentBytes implements World. It is a sixteenth of the default, so that small disks fill quickly.
func (w *Bubble) SegmentBytes() int { return 1 << 20 }

// Start implements World.
func (w *Bubble) Start(args app.Args, v Volume, emit func(app.Output)) Process {
	ctx, cancel := context.WithCancel(context.Background())
	p := &bubbleProcess{
		world: w, host: w.Host(args.IP), cancel: cancel,
		orders: make(chan app.Order, orderBacklog), ended: make(chan struct{}),
	}
	env := app.Env{
		Listen: p.host.Listen, Dial: p.host.Dial, Lookup: w.Lookup, SegmentBytes: w.SegmentBytes(),
		Exit: p.kill, Dead: p.dead.Load, Bucket: p.connectBucket(),
		Emit: func(out app.Output) {
			if !p.dead.Load() {
				emit(out)
			}
		},
	}
	if volume, ok := v.(*bubbleVolume); ok {
		p.disk = volume.attach()
		env.FS = p.disk
		env.RaftFS = raftFS{FS: datadir.DragonboatFS, disk: p.disk}
		env.DiskSpace = p.disk.space
		args.Dir = volume.Dir()
	}
	w.processes.Go(func() {
		exit := app.Run(ctx, args, env, p.orders)
		if !p.end(exit, false) && p.disk != nil {
			p.disk.discard()
		}
	})
	return p
}

// DelayFsync makes each fsync of a process take some time, until the process ends. Zero undoes it.
//
// No replica may start or be deleted on that process meanwhile. Dragonboat holds a mutex during those fsyncs, and waiting for a mutex would
// stop the clock.
func (w *Bubble) DelayFsync(process Process, d time.Duration) {
	if p, ok := process.(*bubbleProcess); ok && !p.dead.Load() {
		p.disk.fsyncTime.Store(int64(d))
	}
}

// Sicken implements World. The limits of DelayFsync apply.
func (w *Bubble) Sicken(process Process, s Sickness) (cure func()) {
	p, _ := process.(*bubbleProcess)
	p.disk.unreadable.Store(s.ReadErrors)
	p.disk.stutters.Store(s.Stutters)
	if s.Fsync == Never {
		p.disk.hang.Store(new(make(chan struct{})))
	} else {
		w.DelayFsync(p, s.Fsync)
	}
	return p.disk.cure
}

// Deprive implements World. Only the log and Dragonboat notice, since the network and the small files of a node bypass the disk.
func (w *Bubble) Deprive(process Process, of Resource) (giveBack func()) {
	p, _ := process.(*bubbleProcess)
	p.disk.lacks.Store(&of)
	return func() { p.disk.lacks.Store(nil) }
}

// bubbleProcess cannot be stopped at an instant as a real one can. Instead a kill takes its network, its output and its data directory
// away: the volume goes on with a copy. Its goroutines then close down where nobody sees them.
type bubbleProcess struct {
	world  *Bubble
	host   *simnet.Host
	disk   *disk // nil for a client
	cancel context.CancelFunc
	orders chan app.Order

	ending sync.Mutex // held by end
	dead   atomic.Bool
	exit   app.Exit // set before ended is closed
	ended  chan struct{}
}

// connectBucket returns a bucket that the process loses when it ends.
func (p *bubbleProcess) connectBucket() *buckettest.Bucket {
	bucket := p.world.store.Connect()
	bucket.SetRule(func(buckettest.Request) buckettest.Fate {
		if p.dead.Load() {
			return buckettest.Fate{Fault: buckettest.Fails}
		}
		return buckettest.Fate{}
	})
	return bucket
}

func (p *bubbleProcess) Ended() <-chan struct{} { return p.ended }
func (p *bubbleProcess) Exit() app.Exit         { return p.exit }

func (p *bubbleProcess) Send(order app.Order) {
	select {
	case p.orders <- order:
	default:
	}
}

// Kill often waits a moment for an fsync to begin. Computing takes no virtual time, so otherwise it would find all writes complete. With
// slow fsyncs there is no need for that, and so several processes can be killed at the same instant.
func (p *bubbleProcess) Kill() {
	killed := app.Exit{Reason: app.Killed}
	if p.disk != nil && p.disk.fsyncTime.Load() == 0 && p.world.random.IntN(3) > 0 {
		p.disk.beforeSync.Store(new(func() { p.kill(killed) }))
		select {
		case <-p.ended:
		case <-time.After(5 * time.Millisecond):
		}
	}
	p.kill(killed)
}

func (p *bubbleProcess) kill(exit app.Exit) { p.end(exit, true) }

// end reports whether it was the first call. Only that has an effect.
func (p *bubbleProcess) end(exit app.Exit, abruptly bool) bool {
	p.ending.Lock()
	defer p.ending.Unlock()
	if p.dead.Load() {
		return false
	}
	if p.disk != nil {
		p.disk.changing.Lock() // first, so that nothing is stored that the output lacks
		defer p.disk.changing.Unlock()
	}
	p.host.Kill()
	p.dead.Store(true)
	if p.disk != nil {
		p.disk.detach(abruptly || p.disk.hang.Load() != nil) // goroutines that hang outlive even a shutdown
		p.disk.cure()
	}
	p.exit = exit
	p.cancel()
	close(p.ended)
	return true
}
