package suites_test

// This file is the model of TestCrashFS: every state that the machine went through, and what became of each message.

import (
	"bytes"
	"fmt"
	"hash/maphash"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/localengine"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/storage"
)

// crashClock is a manual clock that also ticks by a nanosecond at each reading, so that no two commands have the same time.
type crashClock struct {
	now    atomic.Int64
	mu     sync.Mutex // guards the fields below
	timers map[*crashTimer]bool
}

type crashTimer struct {
	at int64
	f  func()
}

func newCrashClock(at int64) *crashClock {
	c := &crashClock{timers: map[*crashTimer]bool{}}
	c.now.Store(at)
	return c
}

func (c *crashClock) Now() time.Time { return time.Unix(0, c.now.Add(1)) }

func (c *crashClock) AfterFunc(d time.Duration, f func()) (stop func() bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := &crashTimer{c.now.Load() + int64(d), f}
	c.timers[t] = true
	return func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		had := c.timers[t]
		delete(c.timers, t)
		return had
	}
}

// advance moves the clock and calls what is due.
func (c *crashClock) advance(d time.Duration) {
	now := c.now.Add(int64(d))
	c.mu.Lock()
	var due []*crashTimer
	for t := range c.timers {
		if t.at <= now {
			due = append(due, t)
			delete(c.timers, t)
		}
	}
	c.mu.Unlock()
	for _, t := range due {
		t.f()
	}
}

// crashHistory records the state of a machine after each command, and how many of the states are durable.
type crashHistory struct {
	seed maphash.Seed

	mu      sync.Mutex // guards the fields below
	last    map[uint64]int
	states  int
	durable int        // index of the last state that a crash must not undo
	syncing settlement // the last one that has asked for an fsync

	log     *localengine.Log // nil before the first one is open
	awaited []awaitedState   // after durable commands that the log may not have fsynced yet, oldest first
}

// settlement identifies the ack of a delivery. An earlier settlement without an fsync may be applied after AckSync was called, so the next
// one in the log need not be that of AckSync.
type settlement struct {
	queue string
	tag   uint64
}

func settlementOf(cmd []byte, m *machine.Machine) settlement {
	r := wire.NewReader(cmd[model.CommandHeader:])
	c := model.DecodeSettle(&r)
	i := slices.IndexFunc(m.Order, func(q *machine.Queue) bool { return q.Def.ID == c.Queue })
	return settlement{queue: m.Order[i].Def.Name, tag: c.Tag}
}

type awaitedState struct {
	ref   logapi.Ref
	index int
}

func newCrashHistory() *crashHistory {
	h := &crashHistory{seed: maphash.MakeSeed(), last: map[uint64]int{}}
	h.record([]byte{byte(model.CmdTick)}, 0, machine.NewMachine(machine.RoleAll, topology.New(topology.Limits{})))
	return h
}

func (h *crashHistory) hash(m *machine.Machine) uint64 { return maphash.Bytes(h.seed, m.AppendTo(nil)) }

// record adds the state after a command. Some kinds of commands must be durable as soon as the log lets users see them, since a consumer
// must not see what a crash can undo.
func (h *crashHistory) record(cmd []byte, ref logapi.Ref, m *machine.Machine) {
	state := h.hash(m)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.last[state] = h.states
	switch model.CommandKind(cmd[0]) {
	case model.CmdEnqueue, model.CmdMove, model.CmdDeclare, model.CmdRemove, model.CmdPurge, model.CmdUpdate,
		model.CmdTransaction, model.CmdNextMove:
		h.awaited = append(h.awaited, awaitedState{ref, h.states})
	case model.CmdSettle:
		if h.syncing == settlementOf(cmd, m) {
			h.awaited = append(h.awaited, awaitedState{ref, h.states})
			h.syncing = settlement{}
		}
	default:
	}
	h.states++
}

func (h *crashHistory) syncedTo() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	for len(h.awaited) > 0 && h.awaited[0].ref < h.log.Unsynced() {
		h.durable = h.awaited[0].index
		h.awaited = h.awaited[1:]
	}
	return h.durable
}

// follow makes log the one whose commands are recorded. The previous one is closed.
func (h *crashHistory) follow(log *localengine.Log) {
	h.syncedTo()
	h.mu.Lock()
	defer h.mu.Unlock()
	h.log = log
}

// recorder returns e with its states recorded in h.
func (h *crashHistory) recorder(e bourse.Engine) *brokertest.Recorder {
	return &brokertest.Recorder{
		Watched: brokertest.Watched{Engine: e},
		Opened:  func(log logapi.Log) { h.follow(log.(*localengine.Log)) },
		Applied: func(c *logapi.Entry, m *machine.Machine) { h.record(c.Cmd, c.Ref, m) },
	}
}

// rawEntry is a message in a recovered log, before a broker has opened that log.
type rawEntry struct {
	model.Entry
	unacked bool
}

type rawKey struct {
	queue string
	seq   uint64
}

// recoverRaw recovers a log without a broker, checks it, and returns its state and what the queues hold.
func recoverRaw(fs storage.FS, h *crashHistory) (state uint64, held map[rawKey]rawEntry, err error) {
	m, err := brokertest.Recover("d", crashLocal(fs))
	if err != nil {
		return 0, nil, err
	}
	held = map[rawKey]rawEntry{}
	for _, q := range m.Order {
		for x := range q.Messages {
			if state := x.Position.State; state != model.StateDying {
				held[rawKey{q.Def.Name, x.Entry.Seq}] = rawEntry{x.Entry, state == model.StateUnacked}
			}
		}
	}
	return h.hash(m), held, nil
}

// fate records what became of a published message.
type fate struct {
	route     []string
	confirmed bool
	touched   map[string]bool // queues where it may be gone: a settlement or a removal was started
	final     map[string]bool // queues where it is gone for certain
}

// fates records what became of all messages. A crash image is taken under mu, so that it falls between two changes.
type fates struct {
	mu  sync.Mutex
	all map[string]*fate
}

func (f *fates) change(fn func(all map[string]*fate)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	fn(f.all)
}

// copyLocked returns the fates as they are now.
func (f *fates) copyLocked() map[string]fate {
	all := make(map[string]fate, len(f.all))
	for id, one := range f.all {
		c := fate{route: one.route, confirmed: one.confirmed, touched: map[string]bool{}, final: map[string]bool{}}
		for q := range one.touched {
			c.touched[q] = true
		}
		for q := range one.final {
			c.final[q] = true
		}
		all[id] = c
	}
	return all
}

func crashBody(id string, size int) []byte {
	return bytes.Repeat([]byte(id+" "), size/(len(id)+1)+1)
}

// checkHeld compares what a broker holds with the fates.
func checkHeld(held map[string][]*bourse.Browsed, all map[string]fate) error {
	where := map[string]map[string]int{} // copies by message and queue
	for queue, list := range held {
		for _, h := range list {
			id := h.Message.ID
			if where[id] == nil {
				where[id] = map[string]int{}
			}
			where[id][queue]++
			if _, known := all[id]; !known {
				return fmt.Errorf("%s in %s was never published", id, queue)
			}
			if size := len(h.Message.Body) - len(id) - 1; size < 0 || !bytes.Equal(h.Message.Body, crashBody(id, size)) {
				return fmt.Errorf("%s in %s has another body", id, queue)
			}
		}
	}
	for id, f := range all {
		at := where[id]
		stored := f.confirmed || len(at) > 0
		for queue, n := range at {
			dead := (queue == "dead1" || queue == "dead2") && slices.Contains(f.route, "jobs")
			switch {
			case n > 1:
				return fmt.Errorf("%s is in %s %d times", id, queue, n)
			case f.final[queue]:
				return fmt.Errorf("%s has come back to %s", id, queue)
			case !dead && !slices.Contains(f.route, queue):
				return fmt.Errorf("%s is in %s, not of its route", id, queue)
			}
		}
		isDead := at["dead1"]+at["dead2"] > 0
		if isDead && at["jobs"] > 0 {
			return fmt.Errorf("%s is dead, and in jobs as well", id)
		}
		if isDead && (at["dead1"] == 0 && !f.touched["dead1"] || at["dead2"] == 0 && !f.touched["dead2"]) {
			return fmt.Errorf("%s is in one of its dead-letter queues: %v", id, at)
		}
		for _, queue := range f.route {
			gone := f.touched[queue] || queue == "jobs" && (isDead || f.touched["dead1"] && f.touched["dead2"])
			if stored && at[queue] == 0 && !gone {
				return fmt.Errorf("%s is lost from %s; confirmed: %t, it is in %v", id, queue, f.confirmed, at)
			}
		}
	}
	return nil
}
