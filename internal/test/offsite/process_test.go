package offsite_test

// This file has the processes of TestSimulation: their disks, their connections to the bucket, and their users.

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/localengine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/buckettest"
	"github.com/boursemq/bourse/storage"
)

// dice are random numbers for several goroutines.
type dice struct {
	mu     sync.Mutex
	random *rand.Rand
}

func newDice(seed int64, stream int) *dice {
	return &dice{random: rand.New(rand.NewPCG(uint64(stream), uint64(seed)))}
}

func (d *dice) intN(n int) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.random.IntN(n)
}

func (d *dice) oneIn(n int) bool { return d.intN(n) == 0 }

// upTo returns a positive duration.
func (d *dice) upTo(most time.Duration) time.Duration {
	return most / 1000 * time.Duration(1+d.intN(1000))
}

func pick[T any](d *dice, choices ...T) T { return choices[d.intN(len(choices))] }

// network is how the requests of a process fare.
type network int32

const (
	healthy network = iota
	flaky
	unreachable
)

var faults = []buckettest.Fault{
	buckettest.Fails, buckettest.Fails, buckettest.AnswerLost, buckettest.AnswerLost, buckettest.Repeated, buckettest.Repeated,
	buckettest.Late, buckettest.Late, buckettest.None,
}

func (n network) draw(d *dice) buckettest.Fate {
	switch {
	case n == unreachable:
		return buckettest.Fate{Fault: pick(d, buckettest.Fails, buckettest.Fails, buckettest.Hangs), Takes: d.upTo(time.Second)}
	case n == healthy || !d.oneIn(4):
		return buckettest.Fate{Takes: d.upTo(60 * time.Millisecond)}
	case d.oneIn(20):
		return buckettest.Fate{Fault: pick(d, buckettest.None, buckettest.Late, buckettest.Hangs), Takes: d.upTo(time.Minute)}
	}
	return buckettest.Fate{Fault: pick(d, faults...), Takes: d.upTo(500 * time.Millisecond)}
}

// process is one run of a broker. After its power cut it goes on, but on a disk that nobody reads and without the bucket.
type process struct {
	s      *simulation
	name   string
	dice   *dice
	disk   *storage.MemFS
	bucket *buckettest.Bucket
	engine *localengine.Engine
	broker *bourse.Broker

	network   atomic.Int32
	fuse      atomic.Int32 // the power is cut when writes and requests have counted it down to 0
	cutPower  func() *storage.MemFS
	isCut     atomic.Bool
	dead      bool // guarded by oracle.mu
	closing   bool
	stopUsers context.CancelFunc
	users     sync.WaitGroup
}

func (s *simulation) newProcess(disk *storage.MemFS) *process {
	number := len(s.processes) + 1
	p := &process{s: s, name: fmt.Sprint("p", number), dice: newDice(s.seed, number), disk: disk, bucket: s.store.Connect()}
	s.processes[p.bucket] = p
	p.stopUsers = func() {}
	p.cutPower = sync.OnceValue(func() *storage.MemFS {
		s.oracle.noteDeath(p)
		p.isCut.Store(true) // This comes first, so that no request has what the image lacks.
		return disk.Crash(pick(p.dice, storage.CrashModes...), p.dice.intN)
	})
	p.bucket.SetRule(func(buckettest.Request) buckettest.Fate {
		if p.isCut.Load() {
			return buckettest.Fate{Fault: buckettest.Fails}
		}
		p.burnFuse()
		return network(p.network.Load()).draw(p.dice)
	})
	return p
}

func (p *process) burnFuse() {
	if p.fuse.Add(-1) == 0 {
		p.cutPower()
	}
}

// files returns the disk as the process sees it.
func (p *process) files() storage.FS {
	slow := brokertest.NewSlowDisk()
	slow.MemFS = p.disk
	slow.SetLatency(p.s.fsyncTakes)
	return &storage.FaultFS{FS: slow, Rule: func(op, _ string, _ int) error {
		if !slices.Contains([]string{"read", "readdir", "size", "open", "free"}, op) {
			p.burnFuse()
		}
		return nil
	}}
}

func (p *process) open() (err error) {
	s := p.s
	log := slog.New(slog.NewTextHandler(s.log, nil)).With("process", p.name)
	opts := s.options
	opts.Bucket = on(s.tuning, p.bucket, nil)
	p.engine, err = localengine.Open(ctx, dataDir, localengine.Options{
		FS: p.files(), SegmentBytes: s.tuning.SegmentBytes, CheckpointBytes: s.tuning.CheckpointBytes, CacheBytes: -1, Logger: log,
		Offsite: opts,
	})
	if err != nil {
		return err
	}
	recorder := &brokertest.Recorder{Watched: brokertest.Watched{Engine: p.engine}, Applied: p.applied}
	p.broker, err = bourse.NewBroker(ctx, bourse.Options{Engine: recorder, Logger: log})
	return err
}

// applied sometimes delays the log's commit goroutine, so that fsyncs and uploads get ahead of the state.
func (p *process) applied(command *logapi.Entry, m *machine.Machine) {
	p.s.oracle.noteState(command, m)
	if p.s.applyTakes > 0 && p.dice.oneIn(8) {
		_ = brokertest.Takes(ctx, p.dice.upTo(p.s.applyTakes))
	}
}

func (p *process) stats() bourse.OffsiteStats { return bourse.OffsiteStats(p.engine.Offsite().Stats()) }

var simulatedTopology = []bourse.Declaration{
	bourse.Queue{Name: "hot", Priorities: 2, MaxRetries: bourse.NoLimit, Retry: bourse.Backoff{Min: time.Millisecond, Max: time.Second}},
	bourse.Queue{Name: "kept"}, bourse.Exchange{Name: "both", Kind: bourse.Fanout},
	bourse.Binding{Exchange: "both", Queue: "hot"}, bourse.Binding{Exchange: "both", Queue: "kept"},
}

func (p *process) startUsers() {
	running, stop := context.WithCancel(ctx)
	p.stopUsers = stop
	for range 3 {
		p.users.Go(func() {
			// The pause grows, since a start beside this process can take minutes, and each link costs a restore.
			for n := 0; brokertest.Takes(running, p.dice.upTo(time.Duration(200+n*n/8)*time.Millisecond)) == nil; n++ {
				p.publish(running)
			}
		})
	}
	p.users.Go(func() { _ = p.broker.Work(running, "hot", p.handle, bourse.WorkOptions{Concurrency: 4}) })
}

func (p *process) awaitUsers() {
	p.stopUsers()
	p.users.Wait()
}

// publish publishes one job or several. A few also go to "kept", which nobody consumes, so that compaction has records to move.
func (p *process) publish(ctx context.Context) {
	batch := make([]bourse.Message, pick(p.dice, 1, 1, 1, 3))
	for i := range batch {
		m := job("hot", fmt.Sprint("j", p.s.jobs.Add(1)))
		m.Priority = uint8(p.dice.intN(2))
		if p.dice.oneIn(16) && len(m.Body) < segmentBytes {
			m.Exchange = "both"
		}
		p.s.oracle.noteJob(m.ID, m.Exchange != "")
		batch[i] = m
	}
	if pick(p.dice, p.broker.PublishBatch, p.broker.PublishAtomic)(ctx, batch) != nil {
		return
	}
	for _, m := range batch {
		p.s.oracle.noteStored(p, m.ID)
	}
}

func (p *process) handle(ctx context.Context, d *bourse.Delivery) error {
	p.s.oracle.noteStored(p, d.ID)
	if p.dice.oneIn(10) {
		return errors.New("it fails this time")
	}
	p.s.oracle.noteAck(d.ID)
	if !p.dice.oneIn(4) {
		return nil
	}
	err := d.AckSync(ctx)
	if err == nil {
		p.s.oracle.noteSettled(p, d.ID)
	}
	return err
}

// close closes the broker beneath its users.
func (p *process) close() error {
	defer p.awaitUsers()
	if p.broker == nil {
		return nil
	}
	p.engine.Offsite().Hurry() // The broker does that itself, unless its engine is wrapped.
	return p.broker.Close()
}
