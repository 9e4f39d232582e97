package app

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"
)

// Mode is what the workloads of a process should do now. A process that starts gets the current one.
type Mode struct {
	// Slot numbers the processes with workloads; a node that replaces another inherits its slot. NoSlot means that it runs none.
	Slot int

	Load   bool // the queues are declared, so the workloads may begin
	Bursts int  // each increase makes all publishers call at once
	Calm   bool // publishers make a tenth of their calls
	Quiet  bool // publishers stop for good
	Drain  bool // the queue Backlog is consumed
	Churn  bool // replicas move all the time
	Graphs int  // the number of flows that may be submitted

	Canaries bool // their queues are declared, and nodes publish and consume them

	NoTokens  bool // clients get no new tokens
	OtherData bool // the broker may be replaced by another one

	Unreadable bool // a node cannot read all its messages
	Squeezes   int  // is odd while a fault takes disk space or memory, for which brokers shorten the histories of jobs

	Faulty       bool // the code of some jobs in UserJobs goes wrong
	BadRelease   bool // a process that starts only works on UserJobs, and crashes by itself at once
	BrokenWorker int  // the member with a Work that fails every job of UserPlain, or 0
	NewWorker    int  // the member with one more Work on UserJobs, as after a deploy, or 0
}

// NoSlot is a value of Mode.Slot.
const NoSlot = -1

// modes holds the current Mode. Its methods may be called concurrently.
type modes struct {
	mu      sync.Mutex
	mode    Mode
	changed chan struct{} // closed and replaced by set
}

func (m *modes) set(mode Mode) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.changed != nil {
		close(m.changed)
	}
	m.mode = mode
	m.changed = make(chan struct{})
}

func (m *modes) get() Mode {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mode
}

// await waits until the mode meets a condition. It returns false if ctx ends first.
func (m *modes) await(ctx context.Context, ok func(Mode) bool) bool {
	for ctx.Err() == nil {
		m.mu.Lock()
		mode, changed := m.mode, m.changed
		m.mu.Unlock()
		if ok(mode) {
			return true
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
	return false
}

// callsPerSecond is the rate of all publishers of a run together, outside of bursts. CPU time goes by calls.
const callsPerSecond = 8

// paced calls f at a modest rate and at each burst, until the mode is quiet. The calls are numbered from 0.
func (a *app) paced(ctx context.Context, f func(call int)) {
	interval := a.Plan.Pace
	if interval == 0 {
		interval = time.Second * time.Duration(a.Plan.Slots*len(a.Plan.StreamNames())) / callsPerSecond
	}
	a.pacedBy(ctx, interval, f)
}

// pacedBy is paced with a mean interval of its own.
func (a *app) pacedBy(ctx context.Context, interval time.Duration, f func(call int)) {
	a.publishing.Add(1)
	a.running.Go(func() {
		defer a.publishing.Add(-1)
		for call := 0; ctx.Err() == nil && !a.stopping.Load(); call++ {
			before := a.modes.get()
			if before.Quiet {
				return
			}
			f(call)
			pause := interval/2 + rand.N(interval)
			if before.Calm {
				pause *= 10
			}
			rest, cancel := context.WithTimeout(ctx, pause)
			if a.modes.await(rest, func(m Mode) bool { return m.Bursts > before.Bursts || m.Quiet }) {
				sleep(ctx, rand.N(burstSpread))
			}
			cancel()
		}
	})
}

// burstSpread is the time over which the calls of a burst begin. A fault follows within that time, and finds calls in every stage.
const burstSpread = 10 * time.Millisecond

// startWorkloads starts what the plan has for this process, as soon as it has a slot.
func (a *app) startWorkloads(ctx context.Context) {
	if a.Stranger {
		a.running.Go(func() { a.publishAsStranger(ctx) })
		return
	}
	a.publishing.Add(1)
	a.running.Go(func() {
		defer a.publishing.Add(-1)
		if !a.modes.await(ctx, func(m Mode) bool { return m.Quiet || m.Load && m.Slot != NoSlot }) {
			return
		}
		slot := a.modes.get().Slot
		if slot == NoSlot {
			return
		}
		if a.Plan.Service {
			a.expect("the start of the service", service{a}.start(ctx))
			return
		}
		if a.Mode.BadRelease {
			a.runBadRelease(ctx)
			return
		}
		a.running.Go(func() { a.expect("Declare", a.broker.Declare(ctx, a.Plan.declarations()...)) }) // as programs do at each start
		a.startPublishers(ctx)
		a.startConsumers(ctx, slot)
		a.startLongJobs(ctx, slot)
		a.startLoops(ctx)
		if a.Plan.Rounds && (a.Role == Node || a.Role == Single) {
			a.startRounds(ctx, slot)
		}
		if a.Plan.LetterBursts && a.Role == Node {
			a.startLetterBursts(ctx, slot)
		}
		if a.Role == Node {
			a.running.Go(func() { a.runCanaries(ctx, slot) })
		}
		if a.Plan.AMQP {
			a.startAMQP(ctx, slot)
		}
		if a.Plan.Transient {
			a.startTransient(ctx, slot)
		}
		if a.Plan.Graphs > 0 {
			a.running.Go(func() { a.runFlows(ctx, slot) })
			a.running.Go(func() { a.runTasks(ctx) })
		}
		if a.Plan.Timed {
			a.startTimedJobs(ctx)
		}
		if a.Plan.Tenants && slot < tenantSlots {
			a.startTenants(ctx)
		}
		if a.Plan.Users {
			a.startUserJobs(ctx)
		}
		if a.Plan.DelayTTL > 0 {
			a.startDelays(ctx)
		}
		if a.Plan.Durable.Submitters > 0 {
			a.startDurableJobs(ctx, slot)
		}
	})
}
