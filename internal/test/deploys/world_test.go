package deploys

// This file has the platform: a store, a supervisor for each replica, and the traffic.

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"runtime/debug"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/offsite"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/buckettest"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/storage"
)

const (
	requestTime  = 50 * time.Millisecond
	probeEvery   = time.Second
	restartDelay = time.Second
	stopLimit    = time.Minute // the graces and the timeouts of Close together, for two virtual hosts
	grace        = 10 * time.Second
	settleTime   = time.Minute
	maxStarts    = 40 // of one replica; more are a fight, which would only fill the memory
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // The heap is small, and thousands of brokers allocate their buffers.
	debug.SetMemoryLimit(1 << 30)
	os.Exit(m.Run())
}

// pause reports whether d has passed before the end of ctx.
func pause(ctx context.Context, d time.Duration) bool { return brokertest.Takes(ctx, d) == nil }

// world is one service with its bucket.
type world struct {
	t       *testing.T
	ctx     context.Context // ends with the test
	program program
	store   *buckettest.Store
	line    *timeline
	jobs    *ledger
	running sync.WaitGroup // all goroutines

	// A test may change these fields before its first deploy.
	rule        buckettest.Rule // for an instance that reaches the store
	concurrency int

	mu        sync.Mutex // guards the fields below, and those of replicas and instances that say so
	replicas  []*replica
	instances []*instance
	owners    map[string]*instance // by virtual host, the last one that was ready when it had opened its broker
	disturbed time.Time            // the last deploy or crash, or the end of an outage
	server    *instance            // the one that serves, once the world has settled
}

// simulate runs f in virtual time.
func simulate(t *testing.T, p program, f func(w *world)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(context.Background())
		w := &world{
			t: t, ctx: ctx, program: p, store: buckettest.New().Store, line: newTimeline(), owners: map[string]*instance{},
			rule: buckettest.Always(buckettest.Fate{Takes: requestTime}), concurrency: 4, disturbed: time.Now(),
		}
		w.jobs = newLedger(w.line)
		defer func() {
			w.line.report(t)
			cancel()
			w.running.Wait()
			time.Sleep(time.Minute) // Requests that were given up still take effect.
		}()
		w.running.Go(w.probe)
		if p.beside != nil {
			w.running.Go(func() { p.beside(w) })
		}
		f(w)
	})
}

// disturb records a deploy, a crash or an outage that lasts for d.
func (w *world) disturb(d time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if end := time.Now().Add(d); end.After(w.disturbed) {
		w.disturbed = end
	}
	w.server = nil
}

// await reports whether the condition has become true within limit.
func (w *world) await(limit time.Duration, condition func() bool) bool {
	for end := time.Now().Add(limit); !condition(); time.Sleep(100 * time.Millisecond) {
		if !time.Now().Before(end) {
			return false
		}
	}
	return true
}

// must ends the test unless the condition becomes true within limit.
func (w *world) must(limit time.Duration, what string, condition func() bool) {
	if !w.await(limit, condition) {
		w.line.violate("", "not within %v: %s", limit, what)
		w.t.FailNow()
	}
}

// release is what a replica runs.
type release struct {
	noLease   bool
	noWait    bool
	keepsDisk bool
	dir       string // if set, its instances have this directory of the operating system
	// fault, if not nil, runs beside each instance from its start.
	fault func(*instance)
}

// replica is a place in which the supervisor keeps an instance running.
type replica struct {
	release

	name   string
	stray  bool            // it is no part of the service, so its jobs do not count
	ctx    context.Context // ends when the replica is removed
	remove context.CancelFunc
	gone   chan struct{} // closed when its last instance has exited

	current *instance // guarded by world.mu
}

// deploy adds a replica.
func (w *world) deploy(name string, of release) *replica {
	w.disturb(0)
	r := &replica{release: of, name: name, gone: make(chan struct{})}
	r.ctx, r.remove = context.WithCancel(w.ctx)
	w.mu.Lock()
	w.replicas = append(w.replicas, r)
	w.mu.Unlock()
	in := w.newInstance(r, 1, new(storage.MemFS))
	w.running.Go(func() {
		defer close(r.gone)
		for n := 2; ; n++ {
			disk := in.run()
			if !pause(r.ctx, restartDelay) {
				return
			}
			if n > maxStarts {
				w.line.violate("", "%s has been started %d times", name, maxStarts)
				return
			}
			in = w.newInstance(r, n, disk)
		}
	})
	return r
}

// first deploys a replica, and waits until it serves.
func (w *world) first(of release) *replica {
	r := w.deploy("old", of)
	w.must(settleTime, "the first instance is ready", func() bool { return w.current(r).isReady() })
	time.Sleep(2 * time.Second)
	return r
}

// retire sends SIGTERM to the instance of a replica, and does not restart it.
func (w *world) retire(r *replica) {
	w.disturb(0)
	w.line.note(r.name, "is removed")
	r.remove()
}

func (w *world) current(r *replica) *instance {
	w.mu.Lock()
	defer w.mu.Unlock()
	return r.current
}

// supervised returns the replicas that have not been removed.
func (w *world) supervised() []*replica {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(w.replicas), func(r *replica) bool { return r.ctx.Err() != nil })
}

// started returns all instances so far.
func (w *world) started() []*instance {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.instances)
}

func (w *world) alive() []*instance { return slices.DeleteFunc(w.started(), (*instance).hasEnded) }

func (w *world) ready() []*instance {
	return slices.DeleteFunc(w.alive(), func(in *instance) bool { return !in.isReady() })
}

// probe is the supervisor's liveness probe. It also shows each instance to the oracle.
func (w *world) probe() {
	for pause(w.ctx, probeEvery) {
		for _, in := range w.alive() {
			role := in.role()
			w.line.noteChange(in.name, "is", role.String())
			if role.open && !role.live {
				in.stop()
			}
		}
		w.checkOneServes()
	}
}

// load publishes short jobs to every open instance, whether or not it is ready, until the returned function is called. Half of them are
// delayed, since the loss of a job that has already run would not show.
func (w *world) load() (stop func()) {
	ctx, stop := context.WithCancel(w.ctx)
	w.running.Go(func() {
		for pause(ctx, 410*time.Millisecond) {
			for _, in := range w.alive() {
				for _, host := range w.program.hosts {
					if b := in.broker(host); b != nil {
						w.running.Go(func() { _ = w.jobs.publish(b, job{takes: 600 * time.Millisecond}) })
						w.running.Go(func() { _ = w.jobs.publish(b, job{delay: 30 * time.Second}) })
					}
				}
			}
		}
	})
	return stop
}

// give publishes a job to each virtual host of an instance, and returns their IDs.
func (w *world) give(in *instance, j job) (ids []string) {
	for _, host := range w.program.hosts {
		j.id = w.jobs.newID(j.name)
		require.NoError(w.t, w.jobs.publish(in.broker(host), j))
		ids = append(ids, j.id)
	}
	return ids
}

// instance is one process.
type instance struct {
	w       *world
	replica *replica
	name    string
	bucket  *buckettest.Bucket
	disk    *storage.MemFS
	sockets *unixSockets
	ctx     context.Context // ends with SIGTERM
	stop    context.CancelFunc
	life    context.Context // ends when the process is killed or has exited
	end     context.CancelFunc
	opened  chan struct{} // closed when all its brokers are open

	// These fields are guarded by world.mu.
	brokers map[string]*bourse.Broker // by virtual host
	outage  outage
	socket  *socket
}

type outage struct {
	until time.Time
	fault buckettest.Fault
}

func (w *world) makeInstance(r *replica, n int, disk *storage.MemFS) *instance {
	in := &instance{
		w: w, replica: r, name: fmt.Sprint(r.name, "#", n), bucket: w.store.Connect(), disk: disk, opened: make(chan struct{}),
		brokers: map[string]*bourse.Broker{}, sockets: &unixSockets{byDir: map[string]*remotetest.Pipes{}},
	}
	in.ctx, in.stop = context.WithCancel(r.ctx)
	in.life, in.end = context.WithCancel(w.ctx)
	in.bucket.SetRule(in.fateOf)
	w.line.note(in.name, "starts")
	return in
}

// newInstance is makeInstance for the service.
func (w *world) newInstance(r *replica, n int, disk *storage.MemFS) *instance {
	in := w.makeInstance(r, n, disk)
	if w.isSettled() {
		w.line.violate("", "%s starts, more than a minute after the last deploy or crash", in.name)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.instances = append(w.instances, in)
	r.current = in
	return in
}

// run returns the disk of the next instance when the process has exited or is killed. The goroutines of a killed one go on for a while, but
// reach nothing.
func (in *instance) run() *storage.MemFS {
	w := in.w
	w.running.Go(func() {
		err := w.program.main(in)
		if !in.hasEnded() {
			w.line.note(in.name, "exits: %v", err)
		}
		in.end()
		w.mu.Lock()
		defer w.mu.Unlock()
		clear(in.brokers) // Each has megabytes of buffers.
	})
	if in.replica.fault != nil {
		w.running.Go(func() { in.replica.fault(in) })
	}
	select {
	case <-in.life.Done():
	case <-in.ctx.Done():
		if pause(in.life, stopLimit) {
			if !in.isCutOff() { // Its last acks may wait for the bucket.
				w.line.violate("", "%s has not exited %v after SIGTERM", in.name, stopLimit)
			}
			in.kill()
		}
	}
	defer in.stop()
	if in.replica.keepsDisk {
		return in.disk.Crash(storage.CrashKilled, nil)
	}
	return new(storage.MemFS)
}

func (in *instance) hasEnded() bool { return in.life.Err() != nil }

// kill is kill -9. Requests that are under way still take effect.
func (in *instance) kill() {
	if in.hasEnded() {
		return
	}
	in.end()
	in.w.line.note(in.name, "is killed")
	in.w.disturb(0)
	in.w.jobs.noteCrash(0)
}

// cutOff makes the requests of this instance go wrong for d.
func (in *instance) cutOff(d time.Duration, fault buckettest.Fault) {
	in.w.line.note(in.name, "is cut off from the bucket for %v", d)
	in.w.disturb(d)
	in.w.mu.Lock()
	defer in.w.mu.Unlock()
	in.outage = outage{until: time.Now().Add(d), fault: fault}
}

func (in *instance) lastOutage() outage {
	in.w.mu.Lock()
	defer in.w.mu.Unlock()
	return in.outage
}

func (in *instance) isCutOff() bool { return time.Now().Before(in.lastOutage().until) }

func (in *instance) fateOf(r buckettest.Request) buckettest.Fate {
	if in.hasEnded() {
		return buckettest.Fate{Fault: buckettest.Fails}
	}
	if in.isCutOff() {
		return buckettest.Fate{Fault: in.lastOutage().fault, Takes: requestTime}
	}
	in.w.line.noteRequest(in.name, r)
	return in.w.rule(r)
}

func (in *instance) options(dir string) bourse.Options {
	tuned := offsite.Tuned{Bucket: in.bucket, FS: in.disk, SegmentBytes: 256 << 10, NoLease: in.replica.noLease}
	log := slog.New(slog.NewTextHandler(logWriter{in}, &slog.HandlerOptions{Level: slog.LevelWarn}))
	if in.replica.dir != "" {
		dir = in.replica.dir
		tuned.FS = nil
	}
	return bourse.Options{Dir: dir, MinFreeDisk: -1, Logger: log, Offsite: bourse.Offsite{Bucket: tuned, Wait: !in.replica.noWait}}
}

// noteOpen makes a broker visible to probes and publishers.
func (in *instance) noteOpen(host string, b *bourse.Broker) {
	if in.hasEnded() {
		return
	}
	w := in.w
	w.line.note(in.name, "has opened %q", host)
	isReady := b.Health().Ready
	w.mu.Lock()
	defer w.mu.Unlock()
	in.brokers[host] = b
	if isReady && !in.replica.stray {
		w.owners[host] = in
	}
	if len(in.brokers) == len(w.program.hosts) {
		close(in.opened)
	}
}

// broker returns nil until all brokers of the instance are open.
func (in *instance) broker(host string) *bourse.Broker {
	in.w.mu.Lock()
	defer in.w.mu.Unlock()
	if len(in.brokers) < len(in.w.program.hosts) {
		return nil
	}
	return in.brokers[host]
}

// awaitOpen reports whether the instance has opened its brokers before its end.
func (in *instance) awaitOpen() bool {
	select {
	case <-in.opened:
		return true
	case <-in.life.Done():
		return false
	}
}

// role is what the probes of an instance say.
type role struct {
	open, live, ready bool
	why               string
}

func (r role) String() string {
	switch {
	case !r.open:
		return "opening"
	case r.ready:
		return "READY"
	case r.live:
		return "live, not ready: " + r.why
	}
	return "NOT LIVE: " + r.why
}

func (in *instance) role() role {
	r := role{open: true, live: true, ready: true}
	for _, host := range in.w.program.hosts {
		b := in.broker(host)
		if b == nil {
			return role{}
		}
		h := b.Health()
		r.live = r.live && h.Live
		r.ready = r.ready && h.Ready
		if !h.Ready {
			r.why = fmt.Sprintf("%q: %s", host, h.WhyNotReady)
		}
	}
	return r
}

func (in *instance) isReady() bool { return !in.hasEnded() && in.role().ready }
