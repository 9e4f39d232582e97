package machine

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/internal/wire"
)

// Goal: walks of TestMachineModel (reference_test.go) that go everywhere. Method: commands are drawn with what
// the model knows, so that most of them count, and a few miss in each way they can: deliveries settled before, queues
// and consumers that are gone, clocks that lag.

// step proposes one random command.
func (w *walker) step() {
	w.pass()
	switch w.rng.IntN(280) {
	case 0, 1, 2, 3:
		w.update()
		return
	case 4, 5, 6, 7, 8, 9, 10, 11:
		w.transaction()
		return
	case 12, 13, 14, 15, 16, 17, 18, 19:
		w.saveProgress()
		return
	case 20, 21, 22, 23, 24, 25, 26, 27, 28, 29:
		w.controlGroup()
		return
	}
	most := 30
	if w.deep {
		most = 700
	}
	switch k := w.rng.IntN(206); {
	case k < 66:
		if q := w.queue(); q == nil || len(q.messages) < most {
			w.enqueue()
		} else {
			w.settle()
		}
	case k < 126:
		w.settle()
	case k < 138:
		w.attach()
	case k < 146:
		w.detach()
	case k < 154:
		w.take()
	case k < 160:
		switch w.rng.IntN(4) {
		case 0:
			w.recall()
		case 1:
			w.acks()
		default:
			w.ackUpTo()
		}
	case k < 175:
		w.tick()
	case k < 178:
		w.pause()
	case k < 179:
		w.purge()
	case k < 186:
		w.amend()
	case k < 190:
		w.move()
	case k < 192:
		w.enter()
	case k < 194:
		w.forwarded()
	case k < 197:
		w.declare()
	case k < 199:
		w.remove()
	case k < 200:
		w.schedule()
	case k < 205:
		w.answerSchedule()
	default:
		w.open(w.one(2))
	}
}

// pass moves the clock, usually a little, sometimes to when something is due or just beside it.
func (w *walker) pass() {
	switch k := w.rng.IntN(100); {
	case k < 75:
		w.clock += model.Instant(w.rng.IntN(3)) * model.Instant(10*time.Millisecond)
	case k < 85:
		if due := w.p.due(); due > w.clock && !w.deep {
			w.clock = max(w.clock, due+model.Instant(w.rng.IntN(3)-1))
		}
	case k < 90:
		w.clock += model.Instant(w.rng.IntN(4000)) * model.Instant(time.Millisecond)
	}
}

// at is what the proposer's clock shows; now and then it is another node's, which lags.
func (w *walker) at() model.Instant {
	if w.one(30) {
		return w.clock - model.Instant(w.rng.IntN(2000))*model.Instant(time.Millisecond)
	}
	return w.clock
}

// queue is any queue; the parking queue less often, since it only fills.
func (w *walker) queue() *plainQueue {
	if len(w.p.queues) == 1 || w.one(10) {
		return w.p.queues[0]
	}
	return w.p.queues[1+w.rng.IntN(len(w.p.queues)-1)]
}

// queueID returns the id of a random queue, and now and then an id that was deleted or never existed.
func (w *walker) queueID() model.QueueID {
	switch {
	case len(w.p.gone) > 0 && w.one(40):
		return w.p.gone[w.rng.IntN(len(w.p.gone))]
	case w.one(300):
		return model.QueueID(w.rng.IntN(100))
	}
	return w.queue().id
}

// consumer is one of q, now and then one that is not there.
func (w *walker) consumer(q *plainQueue) model.ConsumerID {
	if q == nil || len(q.consumers) == 0 || w.one(25) {
		return model.ConsumerID(w.p.session)<<32 | model.ConsumerID(1+w.rng.IntN(int(w.ids)+2))
	}
	return q.consumers[w.rng.IntN(len(q.consumers))].id
}

func (w *walker) targets() []model.QueueID {
	ids := []model.QueueID{w.queueID()}
	for w.one(4) {
		if id := w.queueID(); !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return ids
}

func (w *walker) enqueue() {
	targets, msg, at := w.targets(), w.message(), w.at()
	cmd := model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, at), targets)
	deaths, died := []model.Death(nil), w.one(20) // transferred from another Raft group
	if died {
		deaths = w.deaths()
	}
	cmd, size := w.append(cmd, msg, deaths)
	before := w.p.duplicates()
	res := w.propose(at, cmd)
	code, kept := w.p.enqueue(w.ref, size, msg, died, targets, &w.want)
	duplicates := int(w.p.duplicates() - before)
	w.count.duplicates += duplicates
	isDuplicate := res.Answer.Code == AnswerOK && model.DecodeAcceptance(res.Answer.Data).Duplicate
	w.same("a duplicate in all queues", isDuplicate, code == AnswerOK && duplicates == w.want.stored)
	w.same("kept", res.Kept, kept)
	w.agree(res.Answer.Code, code)
}

// deaths are the history of a dead letter.
func (w *walker) deaths() []model.Death {
	return []model.Death{{Queue: "q0", Reason: model.ReasonRejected, Count: 1, First: time.Unix(1, 0), Last: time.Unix(1, 0)}}
}

func (w *walker) priority() uint8 {
	if w.one(2) {
		return 0
	}
	return uint8(w.rng.IntN([]int{2, 4, 12, 256}[w.rng.IntN(4)]))
}

// message is one without anything special, mostly.
func (w *walker) message() model.Message {
	m := model.Message{Priority: w.priority(), Body: make([]byte, w.rng.IntN(20))}
	if w.one(6) {
		m.TTL = []time.Duration{model.NoWait, 1, time.Second, 3 * time.Second, time.Minute}[w.rng.IntN(5)]
	}
	if !w.one(3) {
		m.ID = fmt.Sprintf("id%d", w.rng.IntN(12))
	}
	if w.one(3) {
		m.GroupID = []string{"a", "b", "c", "d", "e"}[w.rng.IntN(5)]
	}
	if w.one(8) {
		m.DeliverAt = time.Unix(0, int64(w.clock)).Add(time.Duration(w.rng.IntN(5)-1) * 900 * time.Millisecond)
		m.Delay = time.Duration(w.rng.IntN(2)) // 0: a time of day
	}
	if w.one(6) {
		m.MaxRetries = []int{0, 1, 4, model.NoRetry, model.NoLimit}[w.rng.IntN(5)]
		m.Retry = []*model.Backoff{nil, {}, {Min: 200 * time.Millisecond, Max: 2 * time.Second, Jitter: 0.5}}[w.rng.IntN(3)]
	}
	return m
}

// enter proposes a publish again that was told to wait, or one that was not, alone or behind others.
func (w *walker) enter() {
	q := w.queue()
	for _, other := range w.p.queues {
		if len(other.waiting) > 0 && !w.one(3) {
			q = other
		}
	}
	id, turn := q.id, uint64(w.rng.IntN(int(q.given)+2))
	if len(q.waiting) > 0 && !w.one(4) {
		turn = q.waiting[w.rng.IntN(min(len(q.waiting), 2))]
	}
	if w.one(30) {
		id = w.queueID()
	}
	first, msg, at := w.one(2), w.message(), w.at()
	cmd, size := w.append(model.AppendTargets(AppendBlockedEnqueue(nil, at, turn, first), []model.QueueID{id}), msg, nil)
	res := w.propose(at, cmd)
	code, kept := w.p.enter(w.ref, size, msg, turn, first, id, &w.want)
	w.same("kept", res.Kept, kept)
	w.count.entered += kept
	w.agree(res.Answer.Code, code)
}

// unacked returns a settlement of a delivery in any queue, or a stale one.
func (w *walker) unacked() model.Settle {
	var c model.Settle
	q := w.queue()
	var delivered []*plainMessage
	for _, m := range q.messages {
		if m.state == plainDelivered {
			delivered = append(delivered, m)
		}
	}
	switch {
	case len(w.past) > 0 && w.one(25):
		c = w.past[w.rng.IntN(len(w.past))]
	case len(delivered) > 0:
		m := delivered[w.rng.IntN(len(delivered))]
		if w.one(2) {
			m = delivered[0]
		}
		c = model.Settle{Queue: q.id, Consumer: m.holder.id, Tag: m.tag, Slot: m.slot}
	default:
		c = model.Settle{Queue: w.queueID(), Consumer: w.consumer(q), Tag: uint64(w.rng.IntN(4)), Slot: model.SlotID(w.rng.IntN(4))}
	}
	switch w.rng.IntN(150) {
	case 0:
		c.Tag += uint64(w.rng.IntN(3)) - 1
	case 1:
		c.Slot = model.SlotID(w.rng.IntN(10))
	case 2:
		c.Consumer = w.consumer(q)
	case 3:
		c.Queue = w.queueID()
	}
	return c
}

func (w *walker) settle() {
	c := w.unacked()
	c.Kind = []model.SettleKind{
		model.SettleAck, model.SettleAck, model.SettleAck, model.SettleNack, model.SettleNack, model.SettleReject, model.SettleRelease,
		model.SettleExtend,
	}[w.rng.IntN(8)]
	if c.Kind != model.SettleAck {
		c.Pause = time.Duration(w.rng.IntN(6)-1) * 700 * time.Millisecond
		c.Note = []string{"", "broken pipe", "no"}[w.rng.IntN(3)]
	} else {
		c.Pause = 0
		c.Note = ""
	}
	at := w.at()
	res := w.propose(at, c.AppendTo(nil, at))
	code := w.p.settle(c, &w.want)
	if code == AnswerStale {
		w.count.stale++
	}
	if c.Pause > 0 && c.Kind != model.SettleExtend {
		w.count.delays++
	}
	w.past = append(w.past, c)
	if len(w.past) > 200 {
		w.past = w.past[100:]
	}
	w.agree(res.Answer.Code, code)
}

func (w *walker) ackUpTo() {
	q := w.queue()
	c := AckUpTo{Queue: q.id, Consumer: w.consumer(q)}
	if have := q.consumer(c.Consumer); have != nil {
		c.Tag = uint64(w.rng.IntN(int(have.lastTag) + 2))
	}
	if w.one(20) {
		c.Queue = w.queueID()
	}
	at := w.at()
	res := w.propose(at, c.AppendTo(nil, at))
	w.agree(res.Answer.Code, w.p.ackUpTo(c, &w.want))
}

// acks are some of a consumer's deliveries, in any order, some twice and some that are not there.
func (w *walker) acks() {
	q := w.queue()
	l := AckList{queue: q.id, consumer: w.consumer(q)}
	if w.one(20) {
		l.queue = w.queueID()
	}
	var all []*plainMessage
	if have := q.consumer(l.consumer); have != nil {
		all = q.deliveries(have)
	}
	before := uint64(0)
	for range w.rng.IntN(6) {
		tag, slot := uint64(w.rng.IntN(5)), model.SlotID(w.rng.IntN(5))
		if len(all) > 0 && !w.one(20) {
			m := all[w.rng.IntN(len(all))]
			tag = m.tag
			slot = m.slot
		}
		l.List = AppendAck(l.List, tag, before, slot)
		before = tag
	}
	at := w.at()
	res := w.propose(at, AppendAcks(nil, at, l.queue, l.consumer, l.List, len(l.List)+w.rng.IntN(9)))
	w.agree(res.Answer.Code, w.p.acks(l, &w.want))
}

// recall asks for the newer deliveries of some consumers, all of them, or none.
func (w *walker) recall() {
	list := make([]Recall, w.rng.IntN(4))
	for i := range list {
		q := w.queue()
		c := Recall{Queue: q.id, Consumer: w.consumer(q), From: math.MaxUint64, FullPrefetch: int32(1 + w.rng.IntN(20))}
		if have := q.consumer(c.Consumer); have != nil && !w.one(4) {
			c.From = uint64(w.rng.IntN(int(have.lastTag) + 2))
		}
		if w.one(20) {
			c.Queue = w.queueID()
		}
		list[i] = c
	}
	at := w.at()
	res := w.propose(at, AppendRecalls(nil, at, list))
	w.p.recall(list, &w.want)
	w.agree(res.Answer.Code, AnswerOK)
}

func (w *walker) attach() {
	q := w.queue()
	c := Attach{Queue: w.queueID(), Prefetch: int32([]int{0, 1, 1, 2, 3, 5, 20, model.MaxPrefetch}[w.rng.IntN(8)])}
	switch {
	case len(q.consumers) > 0 && w.one(3) || len(q.consumers) > 5: // another prefetch
		c.Consumer = w.consumer(q)
		c.Queue = q.id
	case w.one(20): // of an earlier session
		c.Consumer = model.ConsumerID(w.p.session-1)<<32 | 1
	default:
		w.ids++
		c.Consumer = model.ConsumerID(w.p.session)<<32 | model.ConsumerID(w.ids)
	}
	if w.one(3) {
		c.Priority = int32(w.rng.IntN(5) - 2)
	}
	at := w.at()
	res := w.propose(at, c.AppendTo(nil, at))
	w.agree(res.Answer.Code, w.p.attach(c, &w.want))
}

func (w *walker) detach() {
	q := w.queue()
	c := Detach{Queue: q.id, Consumer: w.consumer(q), Failed: w.one(2)}
	if w.one(30) {
		c.Queue = w.queueID()
	}
	at := w.at()
	res := w.propose(at, c.AppendTo(nil, at))
	w.p.detach(c, &w.want)
	w.agree(res.Answer.Code, AnswerOK)
}

func (w *walker) take() {
	q := w.queue()
	c := Take{Queue: q.id, Consumer: w.consumer(q)}
	if w.one(30) {
		c.Queue = w.queueID()
	}
	at := w.at()
	res := w.propose(at, c.AppendTo(nil, at))
	code, delivered := w.p.take(c, &w.want)
	w.same("answer", res.Answer.Code, code)
	if code == AnswerOK {
		w.count.takes++
		e, err := DecodeDelivery(res.Answer.Data)
		if err != nil {
			w.t.Fatalf("the delivery in an answer does not decode: %v", err)
		}
		w.same("taken", deliveryOf(&e), delivered)
		w.learn(&e)
	}
	w.agree(res.Answer.Code, code)
}

// tick is proposed by the shell when the wake rings, or by anybody before.
func (w *walker) tick() {
	at := w.at()
	if w.armed != 0 && w.one(2) {
		at = max(at, w.armed)
		w.clock = max(w.clock, at)
	}
	if w.armed <= at {
		w.armed = 0
	}
	cmd := AppendTick(nil, at)
	if w.one(5) {
		w.setWall(w.wall.Ahead)
		cmd = AppendWallTick(nil, at, w.wall.Offset)
	}
	w.p.pass(at)
	w.p.setWall(w.setBy)
	w.setBy = 0
	res := w.propose(at, cmd)
	w.p.tick(&w.want)
	w.agree(res.Answer.Code, AnswerOK)
}

// setWall sets the wall clock, and gives the next broker a time of its own.
func (w *walker) setWall(ahead model.Instant) {
	w.setBy = model.Instant(w.rng.IntN(7)-3) * []model.Instant{1, 450 * model.Instant(time.Millisecond),
		90 * model.Instant(time.Minute)}[w.rng.IntN(3)]
	w.wall = Clock{Ahead: ahead, Offset: w.wall.Offset + w.setBy}
}

func (w *walker) pause() {
	id, paused, at := w.queueID(), w.one(3), w.at()
	res := w.propose(at, AppendPause(nil, at, id, paused))
	w.agree(res.Answer.Code, w.p.pause(id, paused, &w.want))
}

func (w *walker) purge() {
	id, at := w.queueID(), w.at()
	res := w.propose(at, AppendPurge(nil, at, id))
	w.agree(res.Answer.Code, w.p.purge(id, &w.want))
}

// amend changes a message in any state, with its present position, an old one or none. Now and then the message does not exist.
func (w *walker) amend() {
	q := w.queue()
	c := model.Change{Queue: q.id, What: model.ChangeKind(1 + w.rng.IntN(int(model.ChangeReschedule))), Priority: w.priority()}
	m := &plainMessage{number: uint64(w.rng.IntN(int(q.nextSeq) + 1))}
	m.seq = m.number
	if n := len(q.messages); n > 0 && !w.one(10) {
		m = q.messages[w.rng.IntN(n)]
	}
	c.Position = model.Position{Seq: m.number}
	c.Ref = m.ref
	switch w.rng.IntN(3) {
	case 0:
		c.Position = w.placeOf(m)
	case 1:
		c.Position = w.placeOf(&plainMessage{
			seq: m.seq, number: m.number, at: m.at, slot: m.slot, level: w.rng.IntN(256), state: plainState(w.rng.IntN(4)),
		})
	}
	if w.one(20) {
		c.Queue = w.queueID()
	}
	if w.one(20) {
		c.Ref++
	}
	if w.one(20) { // it is another message's number, or nobody's
		c.Position.OriginalSeq = uint64(w.rng.IntN(int(q.nextSeq) + 1))
	}
	at, targets, msg := w.at(), []model.QueueID(nil), model.Message{}
	if c.What == model.ChangeReschedule {
		due := at + model.Instant(w.rng.IntN(10)-2)*model.Instant(700*time.Millisecond)
		c.Ref = 0
		c.Due = max(0, due+w.wall.Offset)
		msg.DeliverAt = time.Unix(0, int64(c.Due-w.wall.Offset))
	}
	cmd, size := c.AppendTo(nil, at), uint32(0)
	if c.What.HasMessage() {
		var deaths []model.Death
		msg = w.message()
		if c.What == model.ChangeReplay {
			targets, deaths = w.targets()[:1], w.deaths()
		}
		cmd, size = w.append(model.AppendTargets(cmd, targets), msg, deaths)
	}
	res := w.propose(at, cmd)
	code, kept := w.p.amend(c, w.ref, size, msg, targets, &w.want)
	w.same("kept", res.Kept, kept)
	if code == AnswerOK {
		w.count.amended[c.What]++
	}
	w.agree(res.Answer.Code, code)
	w.look()
}

// placeOf is where the machine should have m.
func (w *walker) placeOf(m *plainMessage) model.Position {
	p := model.Position{Seq: m.seq}
	if m.number != m.seq {
		p.OriginalSeq = m.number
	}
	switch m.state {
	case plainReady:
		p.State = model.StateReady
		p.Level = uint8(m.level)
	case plainDelayed:
		p.State = model.StateDelayed
		p.At = m.at
	case plainDelivered:
		p.State = model.StateUnacked
		p.Slot = m.slot
	case plainDying:
		p.State = model.StateDying
	}
	return p
}

// look goes over a queue page by page and compares what it sees with what there is, in order.
func (w *walker) look() {
	w.t.Helper()
	p := w.queue()
	q := w.m.Queues[p.id]
	states := uint8(w.rng.IntN(16)) << model.StateReady
	var want []model.Position
	for _, m := range p.messages {
		if at := w.placeOf(m); states&(1<<at.State) != 0 {
			want = append(want, at)
		}
	}
	slices.SortFunc(want, func(a, b model.Position) int {
		return cmp.Or(cmp.Compare(a.State, b.State), cmp.Compare(b.Level, a.Level), cmp.Compare(a.At, b.At),
			cmp.Compare(a.Slot, b.Slot), cmp.Compare(a.Seq, b.Seq))
	})
	var got []model.Position
	page := 1 + w.rng.IntN(5)
	if w.deep {
		page *= 40
	}
	for after := model.FirstPosition(model.StateReady); after.State <= model.StateDying; {
		var seen []model.Item
		seen, after = q.Browse(after, states, page, nil)
		if len(seen) > page {
			w.t.Fatalf("a page of %d holds %d", page, len(seen))
		}
		for i := range seen {
			at, e, ok := q.Locate(seen[i].Position)
			if !ok || at != seen[i].Position || e.Public() != seen[i].Entry {
				w.t.Fatalf("%+v is at %+v", seen[i], at)
			}
			if at, _, ok := q.Locate(model.Position{Seq: at.Number()}); !ok || at != seen[i].Position {
				w.t.Fatalf("%+v is found at %+v", seen[i], at)
			}
			got = append(got, at)
		}
	}
	if !slices.Equal(got, want) {
		w.t.Fatalf("looking at queue %d, states %b: %+v, want %+v", p.id, states, got, want)
	}
}

// dying is a message that waits to be moved, or any number.
func (w *walker) dying() (model.QueueID, uint64) {
	q := w.queue()
	for _, other := range w.p.queues {
		if other.in(plainDying) > 0 && !w.one(3) {
			q = other
		}
	}
	for _, m := range q.messages {
		if m.state == plainDying && !w.one(3) {
			return q.id, m.seq
		}
	}
	return w.queueID(), uint64(w.rng.IntN(int(q.nextSeq) + 1))
}

func (w *walker) move() {
	source, seq := w.dying()
	targets, msg, at := w.targets(), w.message(), w.at()
	if w.one(2) {
		targets = []model.QueueID{model.ParkingID}
	}
	for i, id := range targets {
		if id == MoreTargets { // it was drawn as a queue that does not exist; partialmove_test.go has its meaning in a move
			targets[i] = w.p.nextID + 100
		}
	}
	cmd, size := w.append(model.AppendTargets(model.AppendMove(nil, at, source, seq), targets), msg, w.deaths())
	res := w.propose(at, cmd)
	code, kept := w.p.move(w.ref, size, msg, source, seq, targets, &w.want)
	w.same("kept", res.Kept, kept)
	if kept > 0 {
		w.count.moves++
	}
	w.agree(res.Answer.Code, code)
}

func (w *walker) forwarded() {
	source, seq := w.dying()
	at := w.at()
	res := w.propose(at, AppendForwarded(nil, at, source, seq))
	w.p.forwarded(source, seq, &w.want)
	w.agree(res.Answer.Code, AnswerOK)
}

func (w *walker) open(lost bool) {
	at := w.at()
	before := w.wall
	if w.one(3) {
		w.setWall(model.Instant(w.rng.IntN(5)-2) * 90 * model.Instant(time.Minute))
	}
	w.p.pass(at)
	w.p.setWall(w.setBy)
	w.setBy = 0
	res := w.propose(at, AppendOpenWithClock(nil, at, lost, before, w.wall))
	w.ids = 0
	w.count.sessions++
	w.agree(res.Answer.Code, w.p.open(lost, &w.want))
}

// declare is of one of few names, so that some exist already, equal or different, and some did.
func (w *walker) declare() {
	def := model.Settings{Name: fmt.Sprintf("q%d", w.rng.IntN(6))}
	if have := w.p.named(def.Name); have != nil && w.one(2) {
		def = have.def
	} else {
		w.settings(&def)
	}
	at := w.at()
	res := w.propose(at, AppendDeclare(nil, at, 0, topology.Limits{}, []model.Declaration{def}))
	want := w.p.declare(def.WithDefaults(), &w.want)
	w.refusal(res, want)
}

// settings are any for a queue.
func (w *walker) settings(def *model.Settings) {
	def.Priorities = []int{0, 1, 2, 10, 256}[w.rng.IntN(5)]
	if def.Priorities > 1 && w.one(2) {
		def.Fairness.LowerOneIn = []int{0, 2, 3, 7}[w.rng.IntN(4)]
		def.Fairness.Aging = []time.Duration{0, 0, 50 * time.Millisecond, time.Second, time.Minute}[w.rng.IntN(5)]
		def.BumpOnRedelivery = w.one(2)
	}
	def.QuorumPriorities = def.Priorities == 2 && def.Fairness == model.Fairness{}
	def.MaxRetries = []int{0, 1, 2, 3, model.NoRetry, model.NoLimit}[w.rng.IntN(6)]
	def.AckDeadline = []time.Duration{0, time.Second, 3 * time.Second, 10 * time.Second}[w.rng.IntN(4)]
	def.Retry = []model.Backoff{
		{}, {}, {Min: time.Second}, {Min: 500 * time.Millisecond, Max: 3 * time.Second},
		{Min: 300 * time.Millisecond, Max: 9 * time.Second, Factor: 3.25, Jitter: 0.3},
		{Pauses: []time.Duration{0, 700 * time.Millisecond, 3 * time.Second}, Jitter: []float64{0, 1}[w.rng.IntN(2)]},
	}[w.rng.IntN(6)]
	def.Retry.AtTail = w.one(3)
	def.TTL = []time.Duration{0, 0, 0, 0, 5 * time.Second, 800 * time.Millisecond, model.NoWait}[w.rng.IntN(7)]
	if w.one(2) {
		def.Dedup = model.Dedup{
			Window:      []time.Duration{0, 0, 900 * time.Millisecond, 5 * time.Second, time.Hour}[w.rng.IntN(5)],
			OnDuplicate: model.DuplicateAction(w.rng.IntN(4)), MaxIDs: []int{0, 0, 1, 3}[w.rng.IntN(4)],
		}
		def.Dedup.UntilStarted = def.Dedup.Window == 0 && w.one(2)
		def.Dedup.UntilDone = def.Dedup.Window == 0 && !def.Dedup.UntilStarted
	}
	def.GroupConcurrency = []int{0, 0, 2, 3, model.NoLimit}[w.rng.IntN(5)]
	def.Rate = []model.Rate{
		{}, {}, {}, {Deliveries: 1}, {Deliveries: 3, Burst: 2}, {Deliveries: 7, Per: 5 * time.Second, Burst: 1},
		{Deliveries: 1_000_000, Per: 999_999_999_999, Burst: 3},
	}[w.rng.IntN(7)]
	def.Concurrency = []int{0, 0, 0, 1, 4}[w.rng.IntN(5)]
	def.BackoffFreesGroup = w.one(3)
	def.GroupRate = []model.Rate{{}, {}, {}, {Deliveries: 1}, {Deliveries: 3, Per: 2 * time.Second, Burst: 2}}[w.rng.IntN(5)]
	def.Inbox = []model.InboxMemory{{}, {}, {Window: time.Second}, {Window: time.Hour, MaxIDs: 3}}[w.rng.IntN(4)]
	def.DeadLetter = []model.DeadLetter{{}, {}, {Discard: true}, {Exchange: "dead"}, {RoutingKey: "a"}}[w.rng.IntN(5)]
	def.Expires = w.expires()
	w.limits(def)
	def.SingleActiveConsumer = w.one(4)
}

// update changes some fields of a queue, or all.
func (w *walker) update() {
	def := model.Settings{Name: fmt.Sprintf("q%d", w.rng.IntN(6))}
	if have := w.queue(); w.one(2) {
		def = have.def
		switch other := (model.Settings{}); w.rng.IntN(8) {
		case 6:
			w.settings(&other)
			def.Rate = other.Rate
		case 7:
			w.settings(&other)
			def.Concurrency = other.Concurrency
			def.GroupRate = other.GroupRate
			def.BackoffFreesGroup = other.BackoffFreesGroup
		case 3:
			def.Expires = w.expires()
		case 4:
			w.settings(&other)
			def.GroupConcurrency = other.GroupConcurrency
		case 5:
			w.settings(&other)
			def.MaxMessages = other.MaxMessages
			def.MaxBytes = other.MaxBytes
			def.StrictLimits = other.StrictLimits
			def.ZeroMessages = other.ZeroMessages
			def.ZeroBytes = other.ZeroBytes
			def.DeadLetterRefused = other.DeadLetterRefused
			def.Overflow = other.Overflow % model.DeadLetterHead
			if !validLimits(def.MaxMessages, def.MaxBytes, def.Overflow, def.DeadLetter) {
				def.Overflow = model.RejectPublish
			}
		case 0:
			w.settings(&other)
			def.TTL = other.TTL
			def.TTLGeneration += int(bit(!w.one(3)))
		case 1:
			w.settings(&other)
			def.Priorities = other.Priorities
			def.Dedup = other.Dedup
			def.Inbox = other.Inbox
			def.Fairness = other.Fairness
			def.QuorumPriorities = other.QuorumPriorities
			def.BumpOnRedelivery = other.BumpOnRedelivery
		case 2:
			w.settings(&other)
			def.MaxRetries = other.MaxRetries
			def.AckDeadline = other.AckDeadline
		}
	} else {
		w.settings(&def)
		def.TTLGeneration = w.rng.IntN(3)
		if q := w.p.named(def.Name); q != nil && !w.one(8) {
			def.SingleActiveConsumer = q.def.SingleActiveConsumer // it is fixed
		}
	}
	at := w.at()
	res := w.propose(at, AppendUpdate(nil, at, 0, def))
	want := w.p.update(def.WithDefaults(), &w.want)
	if want == nil && w.want.topology {
		w.count.updates++
	}
	w.refusal(res, want)
}

// limits draws limits that are met often.
func (w *walker) limits(def *model.Settings) {
	def.MaxMessages = []int64{0, 0, 1, 4, 12, 100}[w.rng.IntN(6)]
	def.GroupMaxMessages = []int64{0, 0, 1, 3}[w.rng.IntN(4)]
	def.MaxBytes = []int64{0, 0, 45, 150, 500}[w.rng.IntN(5)]
	def.Overflow = model.Overflow(w.rng.IntN(int(model.Block) + 1))
	if !validLimits(def.MaxMessages, def.MaxBytes, def.Overflow, def.DeadLetter) {
		def.Overflow = model.RejectPublish
	}
	if def.Overflow != model.Block && w.one(3) {
		def.StrictLimits = true
		def.ZeroMessages = def.MaxMessages == 0 && w.one(4)
		def.ZeroBytes = def.MaxBytes == 0 && w.one(4)
		def.DeadLetterRefused = def.Overflow == model.RejectPublish && w.one(2)
	}
}

func (w *walker) remove() {
	w.removeQueue(fmt.Sprintf("q%d", w.rng.IntN(6)), model.RemoveOnly(w.rng.IntN(4)))
}

func (w *walker) removeQueue(name string, only model.RemoveOnly) {
	at := w.at()
	res := w.propose(at, AppendRemove(nil, at, 0, only, []model.Declaration{model.Settings{Name: name}}))
	want := w.p.delete(name, only, &w.want)
	if w.want.topology {
		w.count.deletes++
	}
	w.refusal(res, want)
}

// refusal compares an answer that may be an error.
func (w *walker) refusal(res Applied, want error) {
	w.t.Helper()
	if want == nil {
		if res.Answer.Code == AnswerError {
			w.t.Fatalf("refused with %v", DecodeError(res.Answer.Data))
		}
		w.agree(res.Answer.Code, AnswerOK)
		return
	}
	w.agree(res.Answer.Code, AnswerError)
	if err := DecodeError(res.Answer.Data); !matchesError(err, want) {
		w.t.Fatalf("refused with %v, want %v", err, want)
	}
}

func matchesError(err, want error) bool { return slices.Contains(sentinelsOf(err), want) }

// sentinelsOf lists what err matches of the sentinels that travel.
func sentinelsOf(err error) (all []error) {
	for _, s := range wireSentinels {
		if errors.Is(err, s) {
			all = append(all, s)
		}
	}
	return all
}

// describeCommand is a command in words, for a failure.
func describeCommand(cmd []byte) string {
	r := wire.NewReader(cmd)
	kind := model.CommandKind(r.Byte())
	at := model.Instant(r.Uint64())
	var what any
	switch kind {
	case model.CmdEnqueue, model.CmdMove:
		var from, seq uint64
		if kind == model.CmdMove {
			from, seq = r.Uvarint(), r.Uvarint()
		}
		var ids []uint64
		for range r.Count(1) {
			ids = append(ids, r.Uvarint())
		}
		var m model.Envelope
		m.Decode(&r)
		what = fmt.Sprintf("from %d seq %d to %v priority %d id %q group %q", from, seq, ids, m.Priority, m.ID, m.Group)
	case model.CmdAttach:
		what = decodeAttach(&r)
	case model.CmdDetach:
		what = decodeDetach(&r)
	case model.CmdSettle:
		what = model.DecodeSettle(&r)
	case model.CmdProgress:
		what = decodeSaveProgress(&r)
	case model.CmdControlGroup:
		what = decodeControlGroup(&r)
	case model.CmdAckUpTo:
		what = decodeAckUpTo(&r)
	case model.CmdAcks:
		what = decodeAcks(&r)
	case model.CmdTake:
		what = decodeTake(&r)
	case model.CmdRecall:
		what = decodeRecalls(&r)
	case model.CmdChange:
		what = model.DecodeChange(&r)
	case model.CmdTick:
		what = "tick"
	case model.CmdOpen:
		what = fmt.Sprintf("open lost=%v", r.Bool())
	case model.CmdDeclare:
		decodeLimits(&r)
		r.Uint64()
		what = model.DecodeDeclarations(&r)
	case model.CmdTransaction:
		what = model.DecodeTransaction(&r)
	case model.CmdUpdate:
		r.Uint64()
		what = decodeUpdated(&r)
	case model.CmdRemove:
		what = fmt.Sprintf("remove only %d by %d %+v", r.Byte(), r.Uint64(), model.DecodeDeclarations(&r))
	case model.CmdScheduleRun:
		what = model.DecodeScheduleRun(&r)
	default:
		what = fmt.Sprintf("%x", r.Rest())
	}
	return fmt.Sprintf("%d kind %d %T %+v", at, kind, what, what)
}

// validLimits reports whether a queue can be declared with these length limits.
func validLimits(messages, bytes int64, overflow model.Overflow, to model.DeadLetter) bool {
	limited := messages > 0 || bytes > 0
	return overflow == model.RejectPublish || limited && (overflow != model.DeadLetterHead || to.HasTarget())
}
