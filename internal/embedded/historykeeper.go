package embedded

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

const (
	// minTotalHistory is the bound on the histories of all queues, unless one of them asks for more than half of that.
	minTotalHistory = 1 << 30
	// historyMargin is the disk space above the watermark below which history shrinks. A log frees space only some segments later.
	historyMargin = 128 << 20
	// trimTimeout limits the wait for the commands of one check, since a Raft group may have no majority, and that for disk space.
	trimTimeout = 2 * time.Second
)

// historyKeeper trims the histories of a node before disk or memory run short. A machine cannot see either, so the keeper
// proposes trims, which apply on all replicas.
type historyKeeper struct {
	broker  *Broker
	ctx     context.Context
	cancel  context.CancelFunc
	stopped chan struct{}
	warned  model.Instant
}

func startHistoryKeeper(b *Broker) *historyKeeper {
	k := &historyKeeper{broker: b, stopped: make(chan struct{})}
	k.ctx, k.cancel = context.WithCancel(b.Running)
	go k.run() // stop ends it and waits
	return k
}

func (k *historyKeeper) stop() {
	k.cancel()
	<-k.stopped
}

func (k *historyKeeper) run() {
	defer close(k.stopped)
	h := &k.broker.History
	for {
		select {
		case <-k.ctx.Done():
			return
		case <-h.Check:
			k.check(false)
		case done := <-h.EraseAll:
			k.check(true)
			close(done)
		}
	}
}

// queueHistory is what one queue has.
type queueHistory struct {
	replica  *replica.Replica
	queue    model.QueueID
	bytes    int64
	attempts int64 // the memory of the attempts of unfinished jobs
}

// check trims what is too much. refused says that a publish has just been refused for lack of disk space.
func (k *historyKeeper) check(refused bool) {
	b := k.broker
	memory, bytes := b.History.Memory.Load(), b.History.Bytes.Load()
	maxMemory, room := b.Gate.HistoryRoom(), b.Replicas.Directory.Headroom()
	if local := b.Replicas.First.Log.Local(); local != nil && local.InMemory() {
		memory += bytes
	}
	switch {
	case !b.History.Exists():
	case refused || room <= 0:
		k.eraseAll(refused || b.Replicas.First.Log.LowOnSpace())
	case room < historyMargin && bytes > room/2:
		all, _ := k.survey()
		k.trimTo(all, room/4, "the disk is nearly full", "free disk space")
	case memory > maxMemory:
		k.relieveMemory(memory, maxMemory, bytes)
	case bytes > minTotalHistory && bytes > 2*k.largestLimit():
		all, _ := k.survey()
		k.trimTo(all, max(minTotalHistory, 2*k.largestLimit())/8*7, "the queues have too much of it together", "a lower History.MaxBytes")
	}
}

func (k *historyKeeper) largestLimit() (bytes int64) {
	for def := range k.broker.Routes.Load().Queues {
		bytes = max(bytes, def.History.MaxBytes)
	}
	return bytes
}

// survey returns the queues that have some history, and the sum of their attempts.
func (k *historyKeeper) survey() (all []queueHistory, attempts int64) {
	for _, r := range k.broker.Replicas.All() {
		r.State.Look(func(state *machine.Machine) {
			for _, q := range state.Order {
				h := queueHistory{replica: r, queue: q.Def.ID}
				h.bytes, h.attempts = q.HistorySize()
				if h.bytes+h.attempts > 0 {
					all = append(all, h)
					attempts += h.attempts
				}
			}
		})
	}
	return all, attempts
}

// eraseAll also compacts the log if it is full. Before that, the log would keep the free segments as spares.
func (k *historyKeeper) eraseAll(full bool) {
	h := &k.broker.History
	all, _ := k.survey()
	k.propose(all, machine.HistoryChange{Op: machine.EraseHistory}, "the disk is full", "free disk space")
	if released := h.Released.Load(); full && released > 0 && h.TakesDisk() {
		k.reclaim()
		h.Erased.Store(true)
		h.Released.Add(-released)
	}
}

// reclaim compacts the log, which then removes its files in the background. The publishers learn whether that has helped.
func (k *historyKeeper) reclaim() {
	b := k.broker
	_ = b.compact(k.ctx)
	ctx, cancel := context.WithCancel(k.ctx)
	defer cancel()
	defer b.Clock.AfterFunc(trimTimeout, cancel)()
	_ = b.Replicas.First.Log.AwaitSpace(ctx)
}

func (k *historyKeeper) relieveMemory(memory, maxMemory, bytes int64) {
	const why, cure = "memory is short", "a higher Options.MemoryLimit"
	all, attempts := k.survey()
	finished, target := max(memory-attempts, 1), maxMemory/8*7
	slices.SortFunc(all, func(a, b queueHistory) int { return cmp.Compare(b.attempts, a.attempts) })
	erased := 0
	for ; attempts > target/4*3; erased++ {
		attempts -= all[erased].attempts
	}
	k.propose(all[:erased], machine.HistoryChange{Op: machine.EraseHistory}, why, cure)
	k.trimTo(all[erased:], int64(float64(bytes)*min(float64(target-attempts)/float64(finished), 1)), why, cure)
}

// trimTo cuts the largest histories to one size, so that all have at most total bytes. A busy queue thus costs a quiet one nothing.
func (k *historyKeeper) trimTo(all []queueHistory, total int64, why, cure string) {
	slices.SortFunc(all, func(a, b queueHistory) int { return cmp.Compare(a.bytes, b.bytes) })
	for len(all) > 0 && all[0].bytes <= total/int64(len(all)) {
		total -= all[0].bytes
		all = all[1:]
	}
	if len(all) > 0 {
		k.propose(all, machine.HistoryChange{Op: machine.TrimHistory, Number: uint64(total / int64(len(all)))}, why, cure)
	}
}

// propose applies c to some queues. What fails is left to the next check.
func (k *historyKeeper) propose(to []queueHistory, c machine.HistoryChange, why, cure string) {
	b := k.broker
	if now := b.Now(); len(to) > 0 && (k.warned == 0 || now-k.warned >= model.Instant(time.Hour)) {
		k.warned = now
		b.Log.Warn("the history of jobs is shortened, since "+why, "queues", len(to), "cure", cure)
	}
	ctx, cancel := context.WithCancel(k.ctx)
	defer cancel()
	defer b.Clock.AfterFunc(trimTimeout, cancel)()
	var calls []*commandlog.PendingCall
	for _, h := range to {
		c.Queue = h.queue
		if call, err := h.replica.Log.Begin(ctx, commandlog.LazilyEvenIfFull, c.AppendTo); err == nil {
			calls = append(calls, call)
		}
	}
	for _, call := range calls {
		_, _ = call.Wait()
	}
}
