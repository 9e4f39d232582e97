package sim

import (
	"bytes"
	"cmp"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"reflect"
	"slices"
)

// Runner runs simulations one after the other and reuses its memory. The zero value is not usable: see NewRunner.
type Runner struct {
	sys System
	rng *rand.Rand
	pcg *rand.PCG
	obs observer

	clock    int64 // the virtual clock
	wake     int64 // the timer; 0: it is not set
	steps    []step
	log      []byte   // the encoded commands, one after the other
	effects  []Effect // of the steps
	durable  int      // how many steps survive a power cut
	saved    int      // how many steps the snapshot covers
	snapshot []byte
	scratch  []byte
	out      Outcome
	failing  bool // commands are written to the log, but the process ends before it applies them

	actors       []*actor // the consumers of this session
	numbers      uint32   // how many consumers got an id in this session
	session      uint64
	pendingMoves []Effect // pending moves of dead letters
	repeats      []Command
	again        [][]byte          // encoded moves that will be proposed once more; repeats holds their commands
	message      uint64            // the number of the last message
	gone         []uint64          // ids of deleted queues
	epochs       map[string]uint64 // the last epoch announced for each queue name
	most         int               // limit of messages in all queues; at the limit nothing is published
	grouped      bool              // this run has message groups

	report Report
}

// step is one entry of the log with its outcome.
type step struct {
	command  Command
	from, to int // in log
	code     Code
	number   uint64
	kept     int
	delivery Effect
	entry    Entry
	value    byte
	first    int // its effects are effects[first:last]
	last     int
	applied  bool
}

// Report counts what happened in the runs. The counts show when the generator no longer produces some kind of event.
type Report struct {
	Runs, Commands, Delivered, Acked, Deaths, Moves, Repeated, Parked, Deadlines, Expired, Delayed, Stale, Taken                      int
	Kills, PowerCuts, LostCommands, Unknown, Snapshots, Restores, Replays, Vanished, Deleted, Purged, Changed, Repetitions, LateTicks int
	Activated, Saved, Suspended, Signalled, Controlled                                                                                int
	Trace                                                                                                                             uint64
}

// Add adds the counts of another report.
func (r *Report) Add(o *Report) {
	more := reflect.ValueOf(o).Elem()
	for field, sum := range reflect.ValueOf(r).Elem().Fields() {
		if sum.CanInt() {
			sum.SetInt(sum.Int() + more.FieldByIndex(field.Index).Int())
		}
	}
	r.Trace ^= o.Trace
}

// NewRunner returns a runner for sys. Nothing else may use sys from then on.
func NewRunner(sys System) *Runner {
	pcg := rand.NewPCG(0, 0)
	return &Runner{sys: sys, pcg: pcg, rng: rand.New(pcg)}
}

// start is the time on the virtual clock at the beginning of a run.
const start = 1_700_000_000 * int64(second)

// Run simulates the given number of commands, and then as many as it takes to drain the queues. If an invariant does not hold, the
// error is a *Failure. Equal seeds give equal runs.
func (w *Runner) Run(seed uint64, commands int) (report Report, err error) {
	defer func() {
		p := recover()
		if p == nil {
			return
		}
		f, ok := p.(*Failure)
		if !ok {
			f = &Failure{Rule: "panic", What: fmt.Sprint(p)}
		}
		f.Last = w.last(30)
		report = w.report
		err = f
	}()
	w.begin(seed)
	for len(w.steps) < commands {
		w.step()
	}
	w.drain()
	w.kept(w.replay(0, len(w.steps)))
	w.same("the whole log")
	w.report.Runs = 1
	w.report.Commands = len(w.steps)
	w.report.Trace = checksum(w.log) ^ checksum(w.scratch)
	return w.report, nil
}

func checksum(b []byte) uint64 {
	h := fnv.New64a()
	h.Write(b)
	return h.Sum64()
}

func (w *Runner) begin(seed uint64) {
	w.pcg.Seed(seed, 0x626f75727365)
	w.sys.Reset()
	w.obs.reset()
	w.report = Report{}
	w.clock = start
	w.wake = 0
	w.durable = 0
	w.saved = 0
	w.session = 0
	w.steps = w.steps[:0]
	w.log = w.log[:0]
	w.effects = w.effects[:0]
	w.snapshot = w.snapshot[:0]
	w.message = 0
	w.gone = w.gone[:0]
	w.failing = false
	w.grouped = seed%4 == 0
	w.epochs = map[string]uint64{}
	w.clearProcessState()
	w.most = 10 + w.rng.IntN(60)
	if w.oneIn(50) {
		w.most = 400 // enough to fill several blocks of a queue
	}
	w.lead()
	for range 1 + w.rng.IntN(4) {
		w.declare()
	}
}

// oneIn returns true with a chance of one in n.
func (w *Runner) oneIn(n int) bool { return w.rng.IntN(n) == 0 }

// submit writes a command to the log and applies it. If the process is about to end, submit only writes the command and returns false,
// because the answer reaches no caller.
func (w *Runner) submit(c *Command) bool {
	from := len(w.log)
	w.log = w.sys.Encode(w.log, c)
	return w.submitted(c, from)
}

// submitted is submit for a command that is already in the log, starting at from.
func (w *Runner) submitted(c *Command, from int) bool {
	c.Targets = slices.Clone(c.Targets)
	w.steps = append(w.steps, step{command: *c, from: from, to: len(w.log)})
	if w.failing {
		return false
	}
	w.apply(len(w.steps) - 1)
	w.carryOut()
	return true
}

// execute applies step i to the system, which leaves its outcome in out.
func (w *Runner) execute(i int) *step {
	s := &w.steps[i]
	w.out.Clear()
	w.sys.Apply(uint64(i+1), w.log[s.from:s.to], &w.out)
	if s.command.Kind == Declare && w.out.Code == OK {
		w.out.Number = w.sys.QueueID(s.command.Spec.Name)
	}
	return s
}

// apply applies step i for the first time, and lets the observer check it.
func (w *Runner) apply(i int) {
	s := w.execute(i)
	s.code = w.out.Code
	s.number = w.out.Number
	s.kept = w.out.Kept
	s.delivery = w.out.Delivery
	s.entry = w.out.Entry
	s.value = w.out.Value
	s.applied = true
	s.first = len(w.effects)
	w.effects = append(w.effects, w.out.Effects...)
	s.last = len(w.effects)
	if s.command.durable() {
		w.durable = i + 1
	}
	w.obs.see(uint64(i+1), &s.command, &w.out)
	w.agree()
	w.tally(s)
	if w.oneIn(64) {
		w.sys.Check()
	}
}

// agree checks the counters of all queues, even of those that the command did not concern.
func (w *Runner) agree() {
	for _, v := range w.obs.order {
		w.obs.agree(v, w.sys)
	}
	for _, id := range w.gone {
		if _, ok := w.sys.Counts(id); ok {
			fail("I23", "queue %d was deleted and is there", id)
		}
	}
}

func (w *Runner) tally(s *step) {
	for i := range w.out.Effects {
		switch e := &w.out.Effects[i]; e.Kind {
		case Deliver:
			w.report.Delivered++
		case Withdraw:
			w.report.Deadlines++
		case Forward:
			w.report.Deaths++
			if e.Reason == Expired {
				w.report.Expired++
			}
		case Active:
			w.report.Activated++
		case QueueGone, Free:
		}
	}
	switch c := &s.command; {
	case s.code == Stale:
		w.report.Stale++
	case c.Kind == Move && s.code == OK:
		w.report.Moves++
		if slices.Contains(c.Targets, 1) {
			w.report.Parked++
		}
	case c.Kind == Publish && s.code == OK && s.kept == 0:
		w.report.Repetitions++
	case c.Kind == Change && s.code == OK:
		w.report.Changed++
	case c.Kind == Save && s.code == OK:
		w.report.Saved++
	case c.Kind == Take && s.code == OK:
		w.report.Taken++
	case c.Kind == Settle && c.Settlement == Ack && s.code == OK:
		w.report.Acked++
	case c.Kind == Settle && c.Pause > 0 && c.Settlement != Extend, c.Kind == Publish && c.Message.ReadyAt > c.At:
		w.report.Delayed++
	case c.Kind == Purge && s.number > 0:
		w.report.Purged++
	}
}

// carryOut carries out the effects of the last outcome, as the leading process does.
func (w *Runner) carryOut() {
	for i := range w.out.Effects {
		switch e := &w.out.Effects[i]; e.Kind {
		case Deliver:
			w.receive(e)
		case Withdraw:
			if a := w.actor(e.Consumer); a != nil {
				a.lose(e.Tag)
			}
		case QueueGone:
			w.removeActor(e.Consumer)
		case Forward:
			w.pendingMoves = append(w.pendingMoves, *e)
		case Active:
			w.recordEpoch(e)
		case Free:
		}
	}
	if w.out.Woken {
		w.wake = w.out.Wake
	}
	w.obs.timed(w.wake)
}

// receive checks the body of a message and hands the message to its consumer.
func (w *Runner) receive(e *Effect) {
	w.body(e.Ref)
	a := w.actor(e.Consumer)
	if a == nil {
		fail("I6", "message at %d is delivered to consumer %x, which is gone", e.Ref, e.Consumer)
	}
	a.held = append(a.held, heldDelivery{e.Queue, e.Tag, e.Slot})
}

// body checks that the command at ref has not been freed, and that it still holds the body that was published. It returns the command.
func (w *Runner) body(ref uint64) []byte {
	r := w.obs.refs[ref]
	if r.held <= 0 {
		fail("I2", "the command at %d is read and was freed", ref)
	}
	s := &w.steps[ref-1]
	w.scratch = AppendBody(w.scratch[:0], r.number)
	if got := w.sys.Body(w.log[s.from:s.to]); !bytes.Equal(got, w.scratch) {
		fail("I2", "the body at %d is %x, want message %d: %x", ref, got, r.number, w.scratch)
	}
	return w.log[s.from:s.to]
}

// tick proposes the tick that the timer asks for.
func (w *Runner) tick() {
	at := max(w.clock, w.wake)
	w.clock = at
	w.wake = 0
	w.submit(&Command{Kind: Tick, At: at})
}

// pass advances the clock and fires the timer. Now and then the timer fires late, after the next command.
func (w *Runner) pass(to int64) {
	for n := 0; w.wake != 0 && w.wake <= to; n++ {
		if n > 1000 {
			fail("I12", "the timer is set to %d again and again, now is %d", w.wake, w.clock)
		}
		if w.oneIn(10) {
			w.report.LateTicks++
			break
		}
		w.tick()
	}
	w.clock = max(w.clock, to)
}

// save takes a snapshot. The snapshot is durable at once, and so is every step that it covers.
func (w *Runner) save() {
	w.snapshot = w.sys.Snapshot(w.snapshot[:0])
	w.saved = len(w.steps)
	w.durable = len(w.steps)
	w.report.Snapshots++
}

// end is the way in which a process ends.
type end byte

const (
	closed   end = iota // a clean shutdown
	killed              // everything written to the log survives
	powerCut            // writes that were not fsynced may be lost
)

// restart ends the process and starts a new one on the log that survives.
func (w *Runner) restart(how end) {
	if how == closed {
		w.submit(&Command{Kind: Open, At: w.at()})
		w.session++
	} else if w.oneIn(2) { // some commands are in flight, and their answers never arrive
		w.failing = true
		for range 1 + w.rng.IntN(3) {
			w.act()
		}
		w.failing = false
	}
	w.clearProcessState()
	applied := len(w.steps)
	for applied > 0 && !w.steps[applied-1].applied {
		applied--
	}
	w.scratch = w.sys.Snapshot(w.scratch[:0])
	keep := len(w.steps)
	if how != closed {
		keep = applied + w.rng.IntN(keep-applied+1) // a write in progress is either complete or missing
		w.report.Kills++
	}
	if how == powerCut {
		w.report.PowerCuts++
		keep = w.durable + w.rng.IntN(keep-w.durable+1)
		w.report.LostCommands += max(0, applied-keep)
	}
	w.cut(keep)
	from := 0
	if w.saved > 0 && !w.oneIn(4) {
		from = w.saved
	}
	kept := w.replay(from, min(keep, applied))
	if keep >= applied {
		w.same("the log at a restart")
	} else {
		w.rewind(keep)
	}
	w.kept(kept)
	for i := applied; i < keep; i++ {
		w.report.Unknown++
		w.apply(i)
		w.clock = max(w.clock, w.steps[i].command.At)
	}
	w.sys.Check()
	w.lead()
}

// cut drops the steps from n on.
func (w *Runner) cut(n int) {
	if n < len(w.steps) {
		w.log = w.log[:w.steps[n].from]
		w.steps = w.steps[:n]
	}
}

// replay brings the system to step n. It starts from the snapshot, which covers the steps before from, or from nothing if from is 0.
// Each answer and effect must be the same as the first time. replay returns the number of references to each command.
func (w *Runner) replay(from, n int) []int32 {
	w.report.Replays++
	w.sys.Reset()
	kept := make([]int32, n+1)
	if from > 0 {
		w.report.Restores++
		if err := w.sys.Restore(w.snapshot, func(ref uint64) { kept[ref]++ }); err != nil {
			fail("I17", "the snapshot does not restore: %v", err)
		}
	}
	for i := from; i < n; i++ {
		s := w.execute(i)
		if w.out.Code != s.code || w.out.Number != s.number || w.out.Kept != s.kept || w.out.Delivery != s.delivery {
			fail("I17", "step %d, %v: answer %+v in a replay from step %d, first %d %d %d %+v",
				i, s.command.Kind, w.out, from, s.code, s.number, s.kept, s.delivery)
		}
		if !alike(s.command.Kind, w.out.Effects, w.effects[s.first:s.last]) {
			fail("I17", "step %d, %v: effects\n\t%+v in a replay from step %d, first\n\t%+v",
				i, s.command.Kind, w.out.Effects, from, w.effects[s.first:s.last])
		}
		kept[i+1] += int32(w.out.Kept)
		for j := range w.out.Effects {
			if e := &w.out.Effects[j]; e.Kind == Free {
				kept[e.Ref]--
			}
		}
	}
	return kept
}

// alike reports whether two lists of effects of a command are equivalent. For a tick, the order of the queues does not matter: a tick
// visits the queues in the order of their timers, which may be set too early and are not part of a snapshot.
func alike(kind Kind, a, b []Effect) bool {
	if slices.Equal(a, b) {
		return true
	}
	if kind != Tick {
		return false
	}
	byQueue := func(list []Effect) []Effect {
		list = slices.Clone(list)
		slices.SortStableFunc(list, func(x, y Effect) int {
			if x.Queue == 0 && y.Queue == 0 {
				return cmp.Compare(x.Ref, y.Ref) // a Free names its queue only where a message died
			}
			return cmp.Compare(x.Queue, y.Queue)
		})
		return list
	}
	return slices.Equal(byQueue(a), byQueue(b))
}

// kept checks that a replay found exactly the references that had not been freed before it.
func (w *Runner) kept(found []int32) {
	for ref, n := range found {
		if ref < len(w.obs.refs) && w.obs.refs[ref].held != n {
			fail("I17", "after a replay the command at %d is kept %d times, before %d", ref, n, w.obs.refs[ref].held)
		}
	}
}

// same checks that the state of the system equals the snapshot in scratch.
func (w *Runner) same(what string) {
	n := len(w.scratch)
	w.scratch = w.sys.Snapshot(w.scratch)
	if !bytes.Equal(w.scratch[:n], w.scratch[n:]) {
		fail("I17", "%s leads to another state", what)
	}
	w.scratch = w.scratch[:n]
}

// rewind makes the observer forget the steps that a power cut lost. The observer starts afresh and sees the first n steps again.
func (w *Runner) rewind(n int) {
	w.obs.reset()
	w.session = 0
	for i := range n {
		s := &w.steps[i]
		w.out.Clear()
		w.out.Code = s.code
		w.out.Number = s.number
		w.out.Kept = s.kept
		w.out.Delivery = s.delivery
		w.out.Entry = s.entry
		w.out.Value = s.value
		w.out.Effects = append(w.out.Effects, w.effects[s.first:s.last]...)
		w.obs.see(uint64(i+1), &s.command, &w.out)
	}
	w.agree()
}

// lead starts the process as the leader. The system requests all outstanding work again, and a new session is opened.
func (w *Runner) lead() {
	w.out.Clear()
	w.wake = 0
	w.sys.Lead(&w.out)
	w.obs.ordered(&w.out)
	w.carryOut()
	w.numbers = 0
	w.submit(&Command{Kind: Open, At: w.at(), Lost: true})
	w.session = w.obs.session
}

// last describes the last n commands in words.
func (w *Runner) last(n int) []string {
	var all []string
	for i := max(0, len(w.steps)-n); i < len(w.steps); i++ {
		s := &w.steps[i]
		c := &s.command
		text := fmt.Sprintf("%d: +%dms %v", i+1, (c.At-start)/1e6, c.Kind)
		switch c.Kind {
		case Publish, Move:
			text += fmt.Sprintf(" %+v to %v, from queue %d seq %d", c.Message, c.Targets, c.Queue, c.Seq)
		case Settle:
			text += fmt.Sprintf(" %v queue %d consumer %x tag %d pause %v", c.Settlement, c.Queue, c.Consumer, c.Tag, c.Pause)
		case Declare, Delete:
			text += fmt.Sprintf(" %+v", c.Spec)
		case Open, Tick:
			text += fmt.Sprintf(" lost %v", c.Lost)
		case Change:
			text += fmt.Sprintf(" %d queue %d seq %d ref %d %+v to %v", c.Change, c.Queue, c.Seq, c.Ref, c.Message, c.Targets)
		case Attach, Detach, AckUpTo, Take, Purge, Save:
			text += fmt.Sprintf(" queue %d consumer %x tag %d prefetch %d lost %v", c.Queue, c.Consumer, c.Tag, c.Prefetch, c.Lost)
		case Record, Signal:
			text += fmt.Sprintf(" queue %d consumer %x tag %d id %d: name %d entry %d value %d pause %v",
				c.Queue, c.Consumer, c.Tag, c.Message.id(), c.Name, c.Entry, c.Value, c.Pause)
		case Control:
			text += fmt.Sprintf(" queue %d group %d action %d %+v", c.Queue, c.Message.Group, c.Action, c.Limits)
		case Lookahead:
			text += fmt.Sprintf(" queue %d consumer %x prefetch %d window %d", c.Queue, c.Consumer, c.Prefetch, c.Window)
		}
		text += fmt.Sprintf(" -> %d", s.code)
		if !s.applied {
			text += " (not applied)"
		}
		all = append(all, text)
	}
	return all
}
