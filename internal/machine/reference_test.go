package machine

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"flag"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/internal/topology"
)

// Goal: the machine follows the documented semantics for any sequence of commands, and is a function of its log: snapshot plus tail, and
// the whole log from scratch, lead to the same bytes. Method: random valid commands in lock-step with the naive model of
// reference_machine_test.go. After each command the answer, the effects and the whole visible state are compared, references to bodies are
// counted, and (each time in short queues, now and then in deep ones) the invariants are checked. A walk is a few hundred commands from an
// empty machine and has a seed of its own; a failure prints the command that repeats just that walk.

var (
	commandsFlag = flag.Int("commands", testenv.Size(testenv.Quick(3000, 9000), 30_000),
		"random commands to the machine, in step with a naive model")
	walkSeed = flag.Uint64("walk.seed", 0, "seed of the first random walk; 0: that of testenv.Seed")
)

func init() { testenv.SeedRapid() }

func TestMachineModel(t *testing.T) {
	seed := *walkSeed
	if seed == 0 {
		seed = uint64(testenv.Seed())
	}
	commands := *commandsFlag
	if testing.Short() {
		commands = min(commands, 20_000)
	}
	var total walkCount
	for walk := seed; total.commands < commands; walk++ {
		total.add(walkOnce(t, walk))
		if t.Failed() {
			return
		}
	}
	t.Logf("seed %d: %+v", seed, total)
	if total.commands >= 100_000 {
		for name, n := range map[string]int{
			"fires": total.runs, "activations": total.activations, "successions": total.successions, "unused queues": total.ended,
			"deaths": total.deaths, "moves": total.moves, "deadlines": total.deadlines, "stale settlements": total.stale,
			"deletes": total.deletes, "sessions": total.sessions, "snapshots": total.snapshots, "takes": total.takes,
			"delays": total.delays, "expired messages": total.expired, "updates": total.updates, "held groups": total.held,
			"bundles": total.transactions, "acks in bundles": total.transactionAcks, "bundles refused": total.transactionsRefused,
			"acked and published again": total.renewed,
			"messages cancelled":        total.amended[model.ChangeCancel], "messages promoted": total.amended[model.ChangePromote],
			"messages rescheduled": total.amended[model.ChangeReschedule],
			"priorities changed":   total.amended[model.ChangePriority], "messages edited": total.amended[model.ChangeEdit],
			"messages replayed": total.amended[model.ChangeReplay], "messages replayed elsewhere": total.amended[model.ChangeReplayed],
			"duplicates": total.duplicates, "held back": total.throttled, "at the tail": total.tailed,
			"full groups": total.refusals[RefusedGroupFull], "full": total.refusals[RefusedFull], "too large": total.refusals[RefusedLarge],
			"waits": total.refusals[RefusedWaits], "entered": total.entered, "evicted": total.evicted, "progress saved": total.saved,
			"paused groups": total.pausedGroups,
		} {
			if n < 100 {
				t.Errorf("the walk is too tame: only %d %s", n, name)
			}
		}
	}
}

// walkCount says what walks went through, so that a generator gone tame is noticed.
type walkCount struct {
	walks, commands, snapshots, checks                          int
	delivered, deaths, moves, deadlines, stale, deletes, takes  int
	sessions, delays, expired, duplicates, updates, held        int
	transactions, transactionAcks, transactionsRefused, renewed int
	evicted, entered, saved, pausedGroups                       int
	amended                                                     [model.ChangeReschedule + 1]int
	runs, throttled, ended, tailed                              int
	activations, successions                                    int
	refusals                                                    [RefusedGroupFull + 1]int
}

func (c *walkCount) add(o walkCount) {
	c.walks++
	c.commands += o.commands
	c.snapshots += o.snapshots
	c.checks += o.checks
	c.delivered += o.delivered
	c.deaths += o.deaths
	c.moves += o.moves
	c.deadlines += o.deadlines
	c.stale += o.stale
	c.deletes += o.deletes
	c.takes += o.takes
	c.sessions += o.sessions
	c.delays += o.delays
	c.runs += o.runs
	c.activations += o.activations
	c.successions += o.successions
	c.throttled += o.throttled
	c.tailed += o.tailed
	c.expired += o.expired
	c.ended += o.ended
	for i, n := range o.amended {
		c.amended[i] += n
	}
	c.duplicates += o.duplicates
	c.updates += o.updates
	c.held += o.held
	c.transactions += o.transactions
	c.transactionAcks += o.transactionAcks
	c.transactionsRefused += o.transactionsRefused
	c.renewed += o.renewed
	c.evicted += o.evicted
	c.entered += o.entered
	c.saved += o.saved
	c.pausedGroups += o.pausedGroups
	for i, n := range o.refusals {
		c.refusals[i] += n
	}
}

// walker takes one machine and one model through a walk.
type walker struct {
	t    *testing.T
	rng  *rand.Rand
	m    *Machine
	p    *plainMachine
	deep bool // few commands are checked, queues grow over several blocks

	clock model.Instant // the proposers'
	armed model.Instant // the last wake that was ordered and did not ring yet
	ref   logapi.Ref
	log   []logged
	held  map[logapi.Ref]int // as Bodies would count them
	out   []Effect
	got   report
	want  report
	past  []model.Settle // settlements already given, to give again
	ids   uint32         // consumers given an id in this session
	wall  Clock
	setBy model.Instant // the wall clock, by the command that comes next

	measured model.MemoryUsage // the sum of the results of MemoryChange

	lastEpoch map[string]uint64 // of each name of a queue

	count walkCount
}

// logged is one entry of the walk's log and what the machine said to it.
type logged struct {
	ref    logapi.Ref
	cmd    []byte
	answer logapi.Answer
	kept   int
}

func newWalker(t *testing.T, seed uint64) *walker {
	return &walker{
		t: t, rng: rand.New(rand.NewPCG(seed, 1)), m: NewMachine(RoleAll, topology.New(topology.Limits{})), p: newPlainMachine(),
		held: map[logapi.Ref]int{}, lastEpoch: map[string]uint64{}, clock: model.Instant(1_700_000_000 * time.Second),
	}
}

func walkOnce(t *testing.T, seed uint64) walkCount {
	w := newWalker(t, seed)
	defer func() {
		if r := recover(); r != nil {
			t.Errorf("panic: %v", r)
		}
		if t.Failed() {
			for _, l := range w.log[max(0, len(w.log)-25):] {
				t.Logf("%s -> %d", describeCommand(l.cmd), l.answer.Code)
			}
			t.Logf("replay: go test ./internal/machine -run '^TestMachineModel$' -commands 1 -walk.seed %d", seed)
		}
	}()
	w.deep = w.rng.IntN(40) == 0
	n := 100 + w.rng.IntN(900)
	if w.deep {
		n = 3000
	}
	w.open(false)
	for range 1 + w.rng.IntN(4) {
		w.declare()
	}
	for range n {
		w.step()
		if w.rng.IntN(150) == 0 {
			w.reload()
		}
	}
	w.replayed()
	w.drain()
	return w.count
}

// one of n with equal chance.
func (w *walker) one(n int) bool { return w.rng.IntN(n) == 0 }

// propose gives cmd to the machine and returns its answer; the reports are then ready to compare.
func (w *walker) propose(at model.Instant, cmd []byte) Applied {
	w.ref += logapi.Ref(1 + w.rng.IntN(50))
	w.p.pass(at)
	binary.LittleEndian.PutUint64(cmd[1:], uint64(at-w.wall.Ahead))
	w.got = w.got.emptied()
	w.want = w.want.emptied()
	var res Applied
	res, w.out = w.m.Apply(w.ref, cmd, w.out[:0])
	w.log = append(w.log, logged{w.ref, cmd, logapi.Answer{Code: res.Answer.Code, Data: slices.Clone(res.Answer.Data)}, res.Kept})
	w.count.commands++
	if res.Kept > 0 {
		w.held[w.ref] += res.Kept
	}
	for i := range w.out {
		w.account(&w.out[i])
	}
	return res
}

// account keeps the books on one effect.
func (w *walker) account(e *Effect) {
	w.got.add(e)
	switch e.Kind {
	case EffectFree:
		w.held[e.Ref]--
		if w.held[e.Ref] < 0 {
			w.t.Fatalf("reference %d is freed once too often", e.Ref)
		} else if w.held[e.Ref] == 0 {
			delete(w.held, e.Ref)
		}
	case EffectWake:
		w.armed = e.At
	}
}

func (r *report) emptied() report {
	return report{
		delivered: r.delivered[:0], withdrawn: r.withdrawn[:0], gone: r.gone[:0], forward: r.forward[:0], freed: r.freed[:0],
		refused: r.refused[:0], activated: r.activated[:0], recalled: r.recalled[:0],
	}
}

func (r *report) add(e *Effect) {
	tag := plainTag{e.Queue, e.Consumer, e.Tag}
	switch e.Kind {
	case EffectDeliver:
		r.delivered = append(r.delivered, deliveryOf(e))
	case EffectWithdraw:
		r.withdrawn = append(r.withdrawn, tag)
	case EffectGone:
		r.gone = append(r.gone, tag)
	case EffectForward:
		r.forward = append(r.forward, plainDeath{e.Queue, e.Seq, e.Ref, e.Part, e.Size, e.Failures, e.Reason.String(), e.Note, e.At})
	case EffectFree:
		r.freed = append(r.freed, e.Ref)
	case EffectTopology:
		r.topology = true
	case EffectActive:
		r.activated = append(r.activated, plainActive{tag, e.Seq})
	case EffectRecall:
		r.recalled = append(r.recalled, plainActive{tag, e.Seq})
	case EffectScheduleDue:
		r.runs = append(r.runs, plainRun{model.ScheduleID(e.Seq), e.At})
	}
}

func deliveryOf(e *Effect) plainDelivery {
	return plainDelivery{
		plainTag: plainTag{e.Queue, e.Consumer, e.Tag}, seq: e.Seq, ref: e.Ref, part: e.Part, size: e.Size,
		deliveries: e.Deliveries, failures: e.Failures, deadline: e.At, arrived: e.Arrived,
	}
}

// agree compares what machine and model say after a command.
func (w *walker) agree(got, want uint64) {
	w.t.Helper()
	w.same("answer", got, want)
	w.lists()
	w.epochs()
	w.refused()
	for i := range w.out {
		if e := &w.out[i]; e.Kind == EffectDeliver {
			w.learn(e)
		}
	}
	w.count.delivered += len(w.got.delivered)
	w.count.deadlines += len(w.got.withdrawn)
	w.count.deaths += len(w.got.forward)
	w.count.expired += w.want.expired
	w.count.ended += w.want.ended
	for i := range w.want.forward {
		if w.want.forward[i].reason == model.ReasonMaxLength {
			w.count.evicted++
		}
	}
	if w.deep && !w.one(100) {
		return
	}
	w.state()
	if due := w.p.due(); due != 0 && (w.armed == 0 || w.armed > due) {
		w.t.Fatalf("something is due at %d, the wake is set to %d", due, w.armed)
	}
	w.sumMemory()
	w.m.Check()
	w.count.checks++
}

// sumMemory adds up the results of MemoryChange now and then. The sum must equal the memory usage of all queues.
func (w *walker) sumMemory() {
	w.t.Helper()
	if !w.one(3) {
		return
	}
	w.measured = w.measured.Plus(w.m.MemoryChange())
	var all model.MemoryUsage
	for _, q := range w.m.Order {
		all = all.Plus(q.MemoryUsage())
	}
	w.same("weight", w.measured, all)
}

// lists compares the reports. The deliveries of a queue must come in the same order. Requeues and removals within one command have no
// order, and neither have queues.
func (w *walker) lists() {
	w.t.Helper()
	byTag := func(a, b plainTag) int {
		return cmp.Or(cmp.Compare(a.queue, b.queue), cmp.Compare(a.consumer, b.consumer), cmp.Compare(a.tag, b.tag))
	}
	byDeath := func(a, b plainDeath) int { return cmp.Or(cmp.Compare(a.queue, b.queue), cmp.Compare(a.seq, b.seq)) }
	for _, r := range []*report{&w.got, &w.want} {
		slices.SortStableFunc(r.delivered, func(a, b plainDelivery) int { return cmp.Compare(a.queue, b.queue) })
		slices.Sort(r.freed)
		slices.SortFunc(r.withdrawn, byTag)
		slices.SortFunc(r.forward, byDeath)
	}
	if !slices.Equal(w.got.delivered, w.want.delivered) {
		w.t.Fatalf("delivered\n%+v, want\n%+v", w.got.delivered, w.want.delivered)
	}
	if !slices.Equal(w.got.withdrawn, w.want.withdrawn) {
		w.t.Fatalf("withdrawn\n%+v, want\n%+v", w.got.withdrawn, w.want.withdrawn)
	}
	if !slices.Equal(w.got.gone, w.want.gone) {
		w.t.Fatalf("gone\n%+v, want\n%+v", w.got.gone, w.want.gone)
	}
	if !slices.Equal(w.got.forward, w.want.forward) {
		w.t.Fatalf("forward\n%+v, want\n%+v", w.got.forward, w.want.forward)
	}
	if !slices.Equal(w.got.freed, w.want.freed) {
		w.t.Fatalf("freed %v, want %v", w.got.freed, w.want.freed)
	}
	if !slices.Equal(w.got.activated, w.want.activated) {
		w.t.Fatalf("activated %v, want %v", w.got.activated, w.want.activated)
	}
	if !slices.Equal(w.got.recalled, w.want.recalled) {
		w.t.Fatalf("recalled %v, want %v", w.got.recalled, w.want.recalled)
	}
	if !slices.Equal(w.got.runs, w.want.runs) {
		w.t.Fatalf("fires %v, want %v", w.got.runs, w.want.runs)
	}
	if w.got.topology != w.want.topology {
		w.t.Fatalf("topology changed: %v, want %v", w.got.topology, w.want.topology)
	}
}

// learn tells the model in which slot the machine keeps a delivery.
func (w *walker) learn(e *Effect) {
	if q := w.p.queue(e.Queue); q != nil {
		if m := q.unacked(e.Consumer, e.Tag); m != nil {
			m.slot = e.Slot
		}
	}
}

// refused compares what an answer says of the queues that did not take a message.
func (w *walker) refused() {
	w.t.Helper()
	last := w.log[len(w.log)-1]
	if last.answer.Code != AnswerFull {
		w.same("refused", len(w.want.refused), 0)
		return
	}
	kept, refused, err := DecodeRefused(last.answer.Data)
	if err != nil || kept != w.want.stored || !slices.Equal(refused, w.want.refused) {
		w.t.Fatalf("refused %+v, kept %d, %v; want %+v, kept %d", refused, kept, err, w.want.refused, w.want.stored)
	}
	for _, no := range refused {
		w.count.refusals[no.Why]++
	}
}

func (w *walker) same(what string, got, want any) {
	if got != want {
		w.t.Helper() // only here, since it costs more than the comparison
		w.t.Fatalf("%s: %+v, want %+v", what, got, want)
	}
}

// state compares everything that can be seen of the queues.
func (w *walker) state() {
	w.t.Helper()
	if w.m.Now != w.p.now || w.m.session != w.p.session || len(w.m.Order) != len(w.p.queues) {
		w.t.Fatalf("now %d, session %d, %d queues; want %d, %d, %d",
			w.m.Now, w.m.session, len(w.m.Order), w.p.now, w.p.session, len(w.p.queues))
	}
	for i, q := range w.m.Order {
		w.stateOf(q, w.p.queues[i])
	}
	w.schedules()
}

func (w *walker) stateOf(q *Queue, p *plainQueue) {
	w.t.Helper()
	if q.Def.ID != p.id || !q.Def.Settings.Equal(p.def) || q.NextSeq != p.nextSeq || q.consumers.Deliveries() != p.turn ||
		q.throttle.paused != p.paused || q.RateLimitedUntil(p.now) != p.heldUntil() {
		w.t.Fatalf("queue %+v, next %d, turn %d; want %d %+v, next %d, turn %d",
			q.Def, q.NextSeq, q.consumers.Deliveries(), p.id, p.def, p.nextSeq, p.turn)
	}
	if p.in(plainReady) > 0 && p.next() == nil {
		w.count.held++
	}
	w.count.tailed += q.renumbered
	if p.refills() != 0 {
		w.count.throttled++
	}
	count := q.Count

	over := p.given
	if len(p.waiting) > 0 {
		over = p.waiting[0]
	}
	w.same("turns", q.blocked, blockedPublishes{p.given, over, p.stalled})
	if count != p.count {
		w.t.Fatalf("queue %q counted %+v, want %+v", p.def.Name, count, p.count)
	}
	if q.ready.Len() != p.in(plainReady) || q.ledger.Len() != p.in(plainDelivered) ||
		btree.Len(q.delayed) != p.in(plainDelayed) || btree.Len(q.dying) != p.in(plainDying) {
		w.t.Fatalf("queue %q: %d ready, %d delivered, %d delayed, %d dying; want %d, %d, %d, %d", p.def.Name,
			q.ready.Len(), q.ledger.Len(), btree.Len(q.delayed), btree.Len(q.dying),
			p.in(plainReady), p.in(plainDelivered), p.in(plainDelayed), p.in(plainDying))
	}
	w.groupStats(q, p)
	w.controls(q, p)
	q.ready.Each(func(e Entry) bool {
		w.entry(p, e, plainReady)
		return true
	})
	if q.delayed != nil {
		btree.Ascend(q.delayed, func(d delayed) bool {
			w.same("delayed until", d.at, w.entry(p, d.Entry, plainDelayed).at)
			return true
		})
	}
	if q.dying != nil {
		btree.Ascend(q.dying, func(d dying) bool {
			m := w.entry(p, d.Entry, plainDying)
			if d.at != m.at || d.reason.String() != m.reason || d.note != m.note {
				w.t.Fatalf("dying: %+v, want %+v", d, m)
			}
			return true
		})
	}
	for s := range q.ledger.Slots() {
		if dv := q.ledger.Slots()[s]; dv != nil {
			m := w.entry(p, dv.Entry, plainDelivered)
			if dv.Holder().ID() != m.holder.id || dv.Tag() != m.tag || model.SlotID(s) != m.slot || dv.Deadline() != m.at {
				w.t.Fatalf("slot %d: %+v, want %+v", s, dv, m)
			}
		}
	}
	w.known(q, p)
	w.activations(q, p)
	w.same("consumers", len(q.consumers.All()), len(p.consumers))
	for i, c := range q.consumers.All() {
		pc := p.consumers[i]
		priority, lastServed := *private[int32](c, "priority"), *private[uint64](c, "lastServed")
		got := plainConsumer{c.ID(), int(c.Prefetch()), int(priority), c.Pulls(), c.LastTag(), lastServed}
		if got != *pc || int(c.Unacked()) != p.outstanding(pc) {
			w.t.Fatalf("consumer %+v holds %d, want %+v holds %d", got, c.Unacked(), *pc, p.outstanding(pc))
		}
	}
}

func (w *walker) entry(p *plainQueue, e Entry, state plainState) *plainMessage {
	i, ok := slices.BinarySearchFunc(p.messages, e.Seq, func(m *plainMessage, seq uint64) int { return cmp.Compare(m.seq, seq) })
	if !ok {
		w.t.Fatalf("queue %q holds message %d, which is gone", p.def.Name, e.Seq)
	}
	m := p.messages[i]
	want := Entry{
		Seq: m.seq, Ref: m.ref, Arrived: m.arrived, Size: m.size, Deliveries: m.deliveries, Failures: m.failures, Level: uint8(m.level),
		HasOptional: e.HasOptional, Part: m.part,
		Counted: m.group != "" && (state == plainDelivered || state == plainDelayed && m.deliveries > 0 && !m.freed),
	}
	w.same("progress", w.m.Queues[p.id].extraOf(&e).progress, m.progress)
	if e != want || m.state != state {
		w.t.Fatalf("queue %q: message %+v in state %d, want %+v in state %d", p.def.Name, e, state, want, m.state)
	}
	return m
}

// reload takes the machine through a snapshot.
func (w *walker) reload() {
	w.t.Helper()
	w.count.snapshots++
	before := w.m.AppendTo(nil)
	kept := map[logapi.Ref]int{}
	m, err := DecodeMachine(before, func(ref logapi.Ref) { kept[ref]++ })
	if err != nil {
		w.t.Fatalf("a snapshot does not decode: %v", err)
	}
	if !bytes.Equal(before, m.AppendTo(nil)) {
		w.t.Fatalf("a snapshot does not come back as it was")
	}
	w.same("references in a snapshot", len(kept), len(w.held))
	for ref, n := range w.held {
		if kept[ref] != n {
			w.t.Fatalf("reference %d is held %d times, %d in the snapshot", ref, n, kept[ref])
		}
	}
	m.Check()
	w.m = m
	w.measured = model.MemoryUsage{}
	// A leader that starts from a snapshot tells what is outstanding, and when to wake it.
	w.armed = 0
	w.got = w.got.emptied()
	w.want = w.want.emptied()
	w.out = m.Lead(w.out[:0])
	for i := range w.out {
		w.account(&w.out[i])
	}
	w.want.topology = true
	for _, s := range w.p.schedules {
		if s.asked {
			w.want.runs = append(w.want.runs, plainRun{s.id, s.due})
		}
	}
	for _, q := range w.p.queues {
		for _, d := range q.messages {
			if d.state == plainDying {
				w.want.forward = append(w.want.forward, q.death(d))
			}
		}
	}
	w.lists()
	w.state()
}

// replayed runs the whole log from scratch, and with a snapshot in it at random places.
func (w *walker) replayed() {
	w.t.Helper()
	want := w.m.AppendTo(nil)
	splits := []int{0, w.rng.IntN(len(w.log)), w.rng.IntN(len(w.log))}
	for _, split := range splits {
		m := NewMachine(RoleAll, topology.New(topology.Limits{}))
		for i, l := range w.log {
			if i == split && i > 0 {
				next, err := DecodeMachine(m.AppendTo(nil), func(logapi.Ref) {})
				if err != nil {
					w.t.Fatalf("a snapshot after command %d does not decode: %v", i, err)
				}
				m = next
			}
			var res Applied
			res, w.out = m.Apply(l.ref, l.cmd, w.out[:0])
			if res.Answer.Code != l.answer.Code || !bytes.Equal(res.Answer.Data, l.answer.Data) || res.Kept != l.kept {
				w.t.Fatalf("replay with a snapshot at %d: command %d, %s: answer %+v, first %+v", split, i, describeCommand(l.cmd), res, l)
			}
		}
		if !bytes.Equal(want, m.AppendTo(nil)) {
			w.t.Fatalf("replay with a snapshot at %d of %d commands ends in another state", split, len(w.log))
		}
	}
}

// drain deletes every queue: then nothing may be held but by the parking queue.
func (w *walker) drain() {
	w.t.Helper()
	for len(w.p.queues) > 1 {
		w.removeQueue(w.p.queues[len(w.p.queues)-1].def.Name, 0)
	}
	held := 0
	for _, n := range w.held {
		held += n
	}
	w.same("references after a drain", held, len(w.p.queues[0].messages))
}
