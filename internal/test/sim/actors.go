package sim

import (
	"fmt"
	"slices"
	"time"
)

const (
	millisecond = time.Millisecond
	second      = time.Second
)

// actor is a consumer.
type actor struct {
	id    uint64
	queue uint64
	kind  behaviour
	held  []heldDelivery
	lost  []heldDelivery // deliveries that it no longer holds, perhaps without knowing
}

// heldDelivery is an unacked delivery from the consumer's point of view.
type heldDelivery struct {
	queue, tag uint64
	slot       int32
}

// behaviour is how a consumer treats its messages.
type behaviour byte

const (
	good   behaviour = iota // acks
	flaky                   // settles in any way
	broken                  // always fails
	asleep                  // lets deadlines pass
)

// lose removes an unacked delivery from a.
func (a *actor) lose(tag uint64) {
	if i := slices.IndexFunc(a.held, func(h heldDelivery) bool { return h.tag == tag }); i >= 0 {
		a.lost = append(a.lost, a.held[i])
		a.held = slices.Delete(a.held, i, i+1)
	}
}

func (w *Runner) actor(id uint64) *actor {
	for _, a := range w.actors {
		if a.id == id {
			return a
		}
	}
	return nil
}

// removeActor forgets a consumer.
func (w *Runner) removeActor(id uint64) {
	w.actors = slices.DeleteFunc(w.actors, func(a *actor) bool { return a.id == id })
}

// clearProcessState forgets everything that a process has in memory: its consumers and the pending work of its forwarder.
func (w *Runner) clearProcessState() {
	w.actors = w.actors[:0]
	w.pendingMoves = w.pendingMoves[:0]
	w.repeats = w.repeats[:0]
	w.again = w.again[:0]
}

// step lets some time pass and does one thing.
func (w *Runner) step() {
	switch k := w.rng.IntN(100); {
	case k < 75:
		w.pass(w.clock + int64(w.rng.IntN(3))*int64(10*millisecond))
	case k < 88: // to the moment when something is due, or just before or after it
		if w.wake > w.clock {
			w.pass(w.wake + int64(w.rng.IntN(3)-1))
		}
	case k < 92:
		w.pass(w.clock + int64(w.rng.IntN(4000))*int64(millisecond))
	}
	w.act()
	switch k := w.rng.IntN(1000); {
	case k < 8:
		w.save()
	case k < 11:
		w.restart(killed)
	case k < 14:
		w.restart(powerCut)
	case k < 16:
		w.restart(closed)
	}
}

// act proposes one command, or a few. A new, independent feature of queues gets a line here, fields in Command and Spec, and rules
// in the observer.
func (w *Runner) act() {
	if w.grouped && w.oneIn(15) {
		w.control()
		return
	}
	switch k := w.rng.IntN(212); {
	case k >= 200:
		w.signal()
	case k < 66:
		w.publish()
	case k < 70:
		w.lookahead()
	case k < 128:
		w.settle()
	case k < 138:
		w.attach()
	case k < 143:
		w.detach()
	case k < 151:
		w.take()
	case k < 157:
		w.ackUpTo()
	case k < 161:
		if w.wake != 0 && w.wake <= w.clock || w.oneIn(3) {
			w.tick()
		}
	case k < 163:
		w.purge()
	case k < 186:
		w.move()
	case k < 190:
		w.change()
	case k < 195:
		w.declare()
	case k < 197:
		w.delete()
	case k < 198:
		w.change()
	case k < 199 && !w.failing:
		w.submit(&Command{Kind: Open, At: w.at(), Lost: w.oneIn(2)})
		w.newSession()
	}
}

// newSession starts the session of another leader in the same process.
func (w *Runner) newSession() {
	w.actors = w.actors[:0]
	w.session = w.obs.session
	w.numbers = 0
}

// at returns the time on the proposer's clock. Now and then the proposer is another node, whose clock lags.
func (w *Runner) at() int64 {
	if w.oneIn(30) {
		return w.clock - int64(w.rng.IntN(2000))*int64(millisecond)
	}
	return w.clock
}

// queue returns a random queue. The parking queue comes up less often.
func (w *Runner) queue() *view {
	if n := len(w.obs.order); n > 1 && !w.oneIn(10) {
		return w.obs.order[1+w.rng.IntN(n-1)]
	}
	return w.obs.order[0]
}

// queueID returns the id of a random queue. Now and then that queue is deleted or never existed.
func (w *Runner) queueID() uint64 {
	switch {
	case len(w.gone) > 0 && w.oneIn(40):
		return w.gone[w.rng.IntN(len(w.gone))]
	case w.oneIn(300):
		return uint64(50 + w.rng.IntN(50))
	}
	return w.queue().id
}

// held returns the number of messages in all queues.
func (w *Runner) held() int {
	n := 0
	for _, v := range w.obs.order {
		n += len(v.copies) - v.ended
	}
	return n
}

func (w *Runner) publish() {
	if w.held() >= w.most {
		w.settle()
		return
	}
	n := 1
	if w.oneIn(8) {
		n += w.rng.IntN(8)
	}
	for range n {
		w.publishOne()
	}
}

func (w *Runner) publishOne() {
	c := Command{Kind: Publish, At: w.at(), Targets: []uint64{w.queueID()}}
	for w.oneIn(4) && len(c.Targets) < 8 {
		if id := w.queueID(); !slices.Contains(c.Targets, id) {
			c.Targets = append(c.Targets, id)
		}
	}
	w.message++
	c.Message = Message{Number: w.message}
	if w.oneIn(2) {
		c.Message.Priority = uint8(w.rng.IntN([...]int{2, 4, 12, 256}[w.rng.IntN(4)]))
	}
	if w.oneIn(5) {
		c.Message.TTL = [...]time.Duration{NoWait, 1, second, 3 * second, time.Minute}[w.rng.IntN(5)]
	}
	if w.oneIn(4) {
		c.Message.Key = 1 + uint64(w.rng.IntN(12))
	}
	if w.grouped && w.oneIn(2) {
		c.Message.Group = w.anyGroup()
	}
	if w.oneIn(6) {
		c.Message.Retries = 1 + w.rng.IntN(4)
	}
	if w.oneIn(8) {
		c.Message.ReadyAt = w.clock + int64(w.rng.IntN(5)-1)*int64(900*millisecond)
	}
	for _, id := range c.Targets {
		if v := w.obs.queue(id); v != nil && v.spec.Retry.Jitter > 0 {
			c.Message.TTL = 0 // with jitter, only the system knows the backoff, and the expiry would depend on it
		}
	}
	w.submit(&c)
}

// settle proposes that a consumer settles a delivery that it holds, once held, or never held.
func (w *Runner) settle() {
	if len(w.actors) == 0 {
		w.attach()
		return
	}
	a := w.anyActor()
	for tries := 0; tries < 4 && len(a.held) == 0; tries++ {
		a = w.anyActor()
	}
	var h heldDelivery
	mine := false
	switch {
	case len(a.lost) > 0 && w.oneIn(12):
		h = a.lost[w.rng.IntN(len(a.lost))]
	case len(a.held) > 0:
		i := 0
		if w.oneIn(2) {
			i = w.rng.IntN(len(a.held))
		}
		h = a.held[i]
		mine = true
	default:
		h = heldDelivery{a.queue, uint64(w.rng.IntN(4)), int32(w.rng.IntN(4))}
	}
	c := Command{Kind: Settle, At: w.at(), Queue: h.queue, Consumer: a.id, Tag: h.tag, Slot: h.slot, Sync: w.oneIn(4)}
	if w.oneIn(40) { // a delivery of another consumer, or of none
		b := w.anyActor()
		c.Consumer = b.id
		if len(b.held) > 0 && w.oneIn(2) {
			c.Tag = b.held[0].tag
		}
		mine = false
	}
	if w.oneIn(10) {
		c.Kind = Save
		c.Message.Progress = int64(len(w.steps))
		w.submit(&c)
		return
	}
	if w.oneIn(5) {
		w.record(a, &c)
		return
	}
	c.Settlement, c.Pause = w.randomSettlement(a)
	if mine && a.kind == asleep && !w.oneIn(4) {
		return
	}
	if !w.submit(&c) {
		return
	}
	if mine && c.Settlement != Extend {
		a.lose(h.tag)
	}
	if len(a.lost) > 30 {
		a.lost = append(a.lost[:0], a.lost[20:]...)
	}
}

func (w *Runner) randomSettlement(a *actor) (Settlement, time.Duration) {
	pause := time.Duration(w.rng.IntN(6)-1) * 700 * millisecond
	k := w.rng.IntN(100)
	switch {
	case a.kind == broken && k < 75:
		return Nack, -1
	case a.kind == broken:
		return Reject, 0
	case a.kind == good && k < 90, k < 40:
		return Ack, 0
	case k < 70:
		if w.oneIn(3) {
			pause = -1
		}
		return Nack, pause
	case k < 80:
		return Reject, 0
	case k < 92:
		return Release, max(pause, 0)
	}
	return Extend, max(pause, 0)
}

func (w *Runner) attach() {
	v := w.queue()
	c := Command{Kind: Attach, At: w.at(), Queue: v.id}
	c.Prefetch = [...]int{0, 1, 1, 2, 3, 5, 20}[w.rng.IntN(7)]
	switch {
	case len(v.consumers) > 0 && w.oneIn(3) || len(v.consumers) > 4: // changes the prefetch
		c.Consumer = v.consumers[w.rng.IntN(len(v.consumers))].id
	case w.oneIn(20) && w.session > 0: // of an earlier session
		c.Consumer = (w.session-1)<<32 | 1
	default:
		w.numbers++
		c.Consumer = w.session<<32 | uint64(w.numbers)
		if w.oneIn(40) {
			c.Queue = w.queueID()
		}
	}
	c.Sync = w.needsSync(c.Queue)
	if c.Sync {
		c.Rank = w.rng.IntN(3)
	}
	if !w.failing && w.obs.queue(c.Queue) != nil && w.actor(c.Consumer) == nil && c.Consumer>>32 == w.session {
		w.addActor(c.Consumer, c.Queue, behaviour(w.rng.IntN(4)))
	}
	w.submit(&c)
}

// addActor creates a consumer before its attach is proposed, since the attach itself may already deliver messages to it.
func (w *Runner) addActor(id, queue uint64, kind behaviour) {
	w.actors = append(w.actors, &actor{id: id, queue: queue, kind: kind})
}

// anyActor returns a random consumer. There must be one.
func (w *Runner) anyActor() *actor { return w.actors[w.rng.IntN(len(w.actors))] }

// orAnyQueue returns id, and now and then the id of a random queue.
func (w *Runner) orAnyQueue(id uint64) uint64 {
	if w.oneIn(30) {
		return w.queueID()
	}
	return id
}

// detach ends a consumer: either it detaches cleanly, or its process vanishes.
func (w *Runner) detach() {
	if len(w.actors) == 0 {
		return
	}
	a := w.anyActor()
	c := Command{Kind: Detach, At: w.at(), Queue: a.queue, Consumer: a.id, Lost: w.oneIn(2)}
	c.Queue = w.orAnyQueue(c.Queue)
	c.Sync = w.needsSync(c.Queue)
	if w.submit(&c) && c.Queue == a.queue {
		w.removeActor(a.id)
		if c.Lost && len(a.held) > 0 {
			w.report.Vanished++
		}
	}
}

func (w *Runner) take() {
	if len(w.actors) == 0 {
		return
	}
	a := w.anyActor()
	c := Command{Kind: Take, At: w.at(), Queue: a.queue, Consumer: a.id}
	c.Queue = w.orAnyQueue(c.Queue)
	if w.submit(&c) && w.out.Code == OK {
		w.receive(&w.out.Delivery)
	}
}

func (w *Runner) ackUpTo() {
	if len(w.actors) == 0 {
		return
	}
	a := w.anyActor()
	c := Command{Kind: AckUpTo, At: w.at(), Queue: a.queue, Consumer: a.id, Sync: w.oneIn(4)}
	if len(a.held) > 0 {
		c.Tag = a.held[w.rng.IntN(len(a.held))].tag
	}
	c.Tag += uint64(w.rng.IntN(3))
	if !w.submit(&c) {
		return
	}
	for i := len(a.held) - 1; i >= 0; i-- {
		if a.held[i].tag <= c.Tag {
			a.lose(a.held[i].tag)
		}
	}
}

func (w *Runner) purge() {
	if !w.oneIn(2) {
		w.submit(&Command{Kind: Purge, At: w.at(), Queue: w.queueID()})
	}
}

// move carries out one of the pending moves of dead letters. A move may be abandoned and retried later, or be proposed twice.
func (w *Runner) move() {
	if len(w.again) > 0 && w.oneIn(3) {
		w.report.Repeated++
		c, cmd := w.repeats[0], w.again[0]
		w.repeats = slices.Delete(w.repeats, 0, 1)
		w.again = slices.Delete(w.again, 0, 1)
		from := len(w.log)
		w.log = append(w.log, cmd...)
		w.submitted(&c, from)
		return
	}
	if len(w.pendingMoves) == 0 {
		return
	}
	i := 0
	if w.oneIn(4) {
		i = w.rng.IntN(len(w.pendingMoves))
	}
	e := w.pendingMoves[i]
	v := w.obs.queue(e.Queue)
	var m *message
	if v != nil {
		m = v.copyOf(e.Ref)
	}
	if !w.failing {
		w.pendingMoves = append(w.pendingMoves[:i], w.pendingMoves[i+1:]...)
	}
	if m == nil || m.state != dying {
		return // its queue was deleted, or the move was requested twice
	}
	dead := w.body(e.Ref)
	at, from := w.at(), len(w.log)
	var targets []uint64
	w.log, targets = w.sys.DeadLetter(w.log, at, &e, dead)
	c := Command{Kind: Move, At: at, Queue: e.Queue, Seq: e.Seq, Targets: targets, Message: Message{Number: m.number, Priority: m.priority}}
	want := w.obs.destinations(v, m)
	slices.Sort(want)
	if got := slices.Sorted(slices.Values(targets)); !slices.Equal(got, want) {
		fail("I10", "queue %d: message %d goes to queues %v, want %v", v.id, m.number, got, want)
	}
	late := w.oneIn(3) && !w.failing // by the time it is applied, its queues may be gone or another move may have done the work
	if late || w.oneIn(8) {
		w.repeats = append(w.repeats, c)
		w.again = append(w.again, slices.Clone(w.log[from:]))
	}
	if late {
		w.log = w.log[:from]
		w.pendingMoves = append(w.pendingMoves, e)
		return
	}
	if w.submitted(&c, from) && w.out.Code == Gone {
		w.pendingMoves = append(w.pendingMoves, e)
	}
}

// declare declares a queue with one of a few names. So the name is often in use, with an equal or a different spec, or was used before.
func (w *Runner) declare() {
	name := fmt.Sprintf("q%d", w.rng.IntN(6))
	spec := w.spec(name)
	if have := w.obs.named(name); have != nil && w.oneIn(2) {
		spec = have.spec
	}
	w.submit(&Command{Kind: Declare, At: w.at(), Spec: spec})
}

func (w *Runner) spec(name string) Spec {
	s := Spec{
		Name:     name,
		Levels:   [...]int{1, 2, 10, 256}[w.rng.IntN(4)],
		Retries:  [...]int{20, 0, 1, 2, 3, Unlimited}[w.rng.IntN(6)],
		Deadline: [...]time.Duration{second, 3 * second, 10 * second, 30 * time.Minute}[w.rng.IntN(4)],
		Dead:     Dead(w.rng.IntN(5)),
		Joined:   w.oneIn(3),
		Tracked:  !w.oneIn(3),
		Single:   w.oneIn(5),
		Most:     [...]int{0, 0, 0, 1, 4}[w.rng.IntN(5)],
		Window:   [...]time.Duration{0, 0, second, time.Minute}[w.rng.IntN(4)],
		Retry: [...]Retry{
			{}, {}, {Min: second, Max: second, Percent: 200}, {Min: 500 * millisecond, Max: 3 * second, Percent: 150},
			{Min: 300 * millisecond, Max: 9 * second, Percent: 325, Jitter: 30},
			{Listed: 3, Pauses: [3]time.Duration{0, 700 * millisecond, 3 * second}, Jitter: [...]int{0, 100}[w.rng.IntN(2)]},
		}[w.rng.IntN(6)],
	}
	if s.Dead == DeadDirect {
		s.DeadTo = fmt.Sprintf("q%d", w.rng.IntN(6))
	}
	if s.Retry.Jitter == 0 {
		s.TTL = [...]time.Duration{0, 0, 0, 5 * second, 800 * millisecond, NoWait}[w.rng.IntN(6)]
	}
	return s
}

func (w *Runner) delete() {
	c := Command{Kind: Delete, At: w.at(), Spec: Spec{Name: fmt.Sprintf("q%d", w.rng.IntN(6))}, Unused: w.oneIn(2), Emptied: w.oneIn(2)}
	have := w.obs.named(c.Spec.Name)
	if w.submit(&c) && have != nil && w.out.Code == OK {
		w.gone = append(w.gone, have.id)
		w.report.Deleted++
	}
}

// drain stops all faults. Every queue gets a good consumer, the forwarder works, and the clock runs until no message is left.
func (w *Runner) drain() {
	w.submit(&Command{Kind: Open, At: w.clock})
	w.newSession()
	w.again = w.again[:0]
	w.repeats = w.repeats[:0]
	for _, v := range w.obs.order {
		w.numbers++
		c := Command{Kind: Attach, At: w.clock, Queue: v.id, Consumer: w.session<<32 | uint64(w.numbers), Prefetch: 1 + w.rng.IntN(20)}
		w.addActor(c.Consumer, v.id, good)
		w.submit(&c)
		w.resumeGroups(v)
	}
	for n := 1; w.drainOnce(); n++ {
		if n > 10_000 {
			fail("I21", "the queues do not run empty")
		}
	}
	w.sys.Check()
	w.obs.empty()
	w.scratch = w.sys.Snapshot(w.scratch[:0])
}

// drainOnce does what is pending, and reports whether there was anything.
func (w *Runner) drainOnce() bool {
	busy := false
	for _, a := range w.actors {
		for len(a.held) > 0 {
			h := a.held[0]
			w.submit(&Command{Kind: Settle, At: w.clock, Queue: h.queue, Consumer: a.id, Tag: h.tag, Slot: h.slot})
			a.lose(h.tag)
			busy = true
		}
	}
	for len(w.pendingMoves) > 0 {
		w.move()
		busy = true
	}
	if !busy && w.wake != 0 {
		w.tick()
		busy = true
	}
	return busy
}
