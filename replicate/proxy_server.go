package replicate

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
)

// How a host serves the guests of a group. guest.go describes the protocol.

// hosting is the state of a log about its guests.
type hosting struct {
	answers map[uint64]*recentAnswers // by stream; guarded by replica.run

	mu       sync.Mutex // guards below; taken after replica.run, and held while an entry is proposed
	visitors []*visitor
	held     bool     // for a handover
	waiting  [][]byte // entries of guests meanwhile

	leader, term uint64 // that the visitors were told; owned by run
}

// recentAnswers has the answers to the last batches of a stream, by sequence modulo flightBatches. Its node has all earlier ones, since it
// has no more batches in flight.
type recentAnswers [flightBatches]struct {
	seq     uint64
	encoded []byte // their number; then for each the code and the data
}

// keepAnswers notes the answers to a batch of any stream, since any node may become a guest and ask for them.
func (h *hosting) keepAnswers(stream, seq uint64, entries []bourse.Entry) {
	recent := h.answers[stream]
	if recent == nil {
		recent = new(recentAnswers)
		if h.answers == nil {
			h.answers = map[uint64]*recentAnswers{}
		}
		h.answers[stream] = recent
	}
	at := &recent[seq%flightBatches]
	if cap(at.encoded) > 4<<10 {
		at.encoded = nil
	}
	b := wire.AppendUvarint(at.encoded[:0], uint64(len(entries)))
	for i := range entries {
		b = wire.AppendBytes(wire.AppendUvarint(b, entries[i].Answer.Code), entries[i].Answer.Data)
	}
	at.seq = seq
	at.encoded = b
	h.each(stream, (*visitor).wake)
}

// answersOf returns nil for a batch that a snapshot has skipped.
func (h *hosting) answersOf(stream, seq uint64) []byte {
	if recent := h.answers[stream]; recent != nil && recent[seq%flightBatches].seq == seq {
		return recent[seq%flightBatches].encoded
	}
	return nil
}

// each calls f for the visitors with a stream; 0: for all.
func (h *hosting) each(stream uint64, f func(*visitor)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, v := range h.visitors {
		if stream == 0 || v.stream == stream {
			f(v)
		}
	}
}

// endVisits sends all guests to look for a host again.
func (l *shardLog) endVisits() { l.hosting.each(0, (*visitor).end) }

// serveGuests is the part of step for a host. held says that a handover holds batches back.
func (l *shardLog) serveGuests(held bool) {
	h := &l.hosting
	if leader, term := l.ledBy(); leader != h.leader || term != h.term {
		h.leader = leader
		h.term = term
		h.each(0, (*visitor).wake)
		if leader == l.node.cfg.NodeID {
			signal(l.node.placing.wake)
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.held = held
	if !held {
		for _, entry := range h.waiting {
			l.proposeForGuest(entry)
		}
		h.waiting = nil
	}
}

// proposeForGuest has no result: the guest sends again what it does not see applied.
func (l *shardLog) proposeForGuest(entry []byte) {
	l.node.space.arrive(len(entry))
	_, _ = l.node.propose(l.session, entry, l.node.timeout())
}

// visitor is a visit at its host.
type visitor struct {
	log     *shardLog // fixed, as are all above work
	from    *guests
	number  uint64
	session uint32
	stream  uint64
	seen    uint64 // commands that the host must have applied before it says anything

	work  atomic.Int32  // 0: idle; 1: tell is running; 2: and is to run again
	ended atomic.Bool   // the visit is over
	gap   atomic.Uint64 // one more than the attempt of a batch that came behind a gap; 0: none

	// owned by tell
	feed     engine.Feed
	answered uint64    // the last sequence
	told     [3]uint64 // leader, term and stream
	gone     bool
}

// wake makes the visitor send what is new. It does not block. A goroutine exists only meanwhile, since most visits are idle.
func (v *visitor) wake() {
	if v.work.Swap(2) != 0 {
		return
	}
	go func() { // ends when there is no news. It only reads the log, which waits for it by replica.run
		for v.work.Store(1); ; v.work.Store(1) {
			v.tell()
			if v.work.CompareAndSwap(1, 0) {
				return
			}
		}
	}()
}

func (v *visitor) end() {
	v.ended.Store(true)
	v.wake()
}

var newsBuffers = sync.Pool{New: func() any { return new([]byte) }}

func (v *visitor) tell() {
	if v.gone {
		return
	}
	l, out := v.log, v.from.out
	out.awaitRoom()
	buffer, _ := newsBuffers.Get().(*[]byte)
	defer newsBuffers.Put(buffer)
	b, news := v.appendNews((*buffer)[:0])
	if news != nil {
		b = news(b)
	}
	if cap(b) <= frameKept {
		*buffer = b
	}
	if len(b) > 0 {
		out.send(verbNews, l.shard, v.number, b, nil)
	} else if v.ended.Load() {
		v.gone = true
		if v.feed != nil {
			v.feed.Close()
		}
		l.hosting.mu.Lock()
		l.hosting.visitors = slices.DeleteFunc(l.hosting.visitors, func(other *visitor) bool { return other == v })
		l.hosting.mu.Unlock()
		out.send(verbEnded, l.shard, v.number, nil, nil)
	}
}

// appendNews appends nothing, or as varints: the commands applied, visitor.gap, the sequence of the first batch that is answered, leader,
// term, the guest's last stream, the number of batches, and their answers with a length. The news of the machine follow.
func (v *visitor) appendNews(dst []byte) (_ []byte, news func([]byte) []byte) {
	l, r := v.log, v.log.replica
	leader, term := l.ledBy()
	r.run.Lock()
	defer r.run.Unlock()
	switch {
	case r.detached || l.guest.on.Load():
		v.ended.Store(true)
	case v.feed != nil || v.ended.Load():
	case r.position.commands < v.seen:
		time.AfterFunc(l.node.cfg.RTT/5, v.wake)
		return dst, nil
	default:
		v.feed = l.sharer().Feed(v.session, v.wake)
		if v.feed == nil {
			v.ended.Store(true)
		}
	}
	if v.ended.Load() {
		return dst, nil
	}
	var at nodeStream
	if s := r.position.streams.of(v.from.node); s != nil {
		at = *s
	}
	first := v.answered + 1
	if at.id == v.stream && at.seq > v.answered {
		first = max(first, at.seq-min(at.seq, flightBatches)+1)
		v.answered = at.seq
	}
	answers, gap, state := v.answered+1-first, v.gap.Swap(0), [3]uint64{leader, term, at.id}
	news = v.feed.Take(answers > 0)
	if news == nil && gap == 0 && state == v.told {
		return dst, nil
	}
	v.told = state
	dst = appendVarints(dst, r.position.commands, gap, first, leader, term, at.id, answers)
	for seq := first; seq <= v.answered; seq++ {
		dst = wire.AppendBytes(dst, l.hosting.answersOf(v.stream, seq))
	}
	return dst, news
}

// guests is the host's end of a passage. Only the goroutine of the connection uses visits.
type guests struct {
	node    uint64
	out     *outbox
	visits  map[uint64]*visitor // by group
	running sync.WaitGroup      // the writer, and the questions
	asked   sync.Map            // by number, the context.CancelFunc of a question
}

// visited handles a frameVisit.
func (c *inbound) visited(body []byte) error {
	n := c.t.node
	if c.hello == nil || n == nil {
		return errBadFrame
	}
	if !c.flows() {
		return errTurnedAway
	}
	if c.guests == nil {
		c.guests = &guests{node: c.from.node, out: newOutbox(c.tie.ctx), visits: map[uint64]*visitor{}}
		summed := c.in.summed
		c.guests.running.Go(func() { defer c.tie.cancel(); c.guests.out.drain(c.conn, summed) }) // endVisits waits for it
	}
	return eachMessage(body, func(m visitMessage) error { return c.guests.serve(n, m) })
}

// endVisits is called when the connection has ended.
func (c *inbound) endVisits() {
	if g := c.guests; g != nil {
		c.tie.cancel()
		for _, v := range g.visits {
			v.end()
		}
		g.running.Wait()
	}
}

// serve does not block, and does not keep the payload.
func (g *guests) serve(n *Node, m visitMessage) error {
	in := wire.NewReader(m.payload)
	switch v := g.visits[m.shard]; m.verb {
	case verbVisit, verbLeave:
		if v != nil {
			delete(g.visits, m.shard)
			v.end()
		}
		if m.verb == verbVisit {
			g.beginVisit(n, m, &in)
		}
	case verbBatch:
		if !relayable(m.payload) {
			return errBadFrame
		}
		if v != nil && !v.ended.Load() {
			h := &v.log.hosting
			h.mu.Lock()
			defer h.mu.Unlock()
			if h.held {
				h.waiting = append(h.waiting, slices.Clone(m.payload))
			} else {
				v.log.proposeForGuest(m.payload)
			}
		}
	case verbAsk, verbCatchUp:
		seen, question := in.Uvarint(), slices.Clone(in.Rest())
		ctx, cancel := context.WithCancel(g.out.over)
		g.asked.Store(m.number, cancel)
		g.running.Go(func() { // ends with ctx; endVisits waits for it
			defer g.asked.Delete(m.number)
			defer cancel()
			g.answer(ctx, n.hostedLog(m.shard), m, seen, question)
		})
	case verbForget:
		if cancel, ok := g.asked.Load(m.number); ok {
			cancel.(context.CancelFunc)() //nolint:errcheck // nothing else is stored
		}
	}
	return in.Err()
}

// relayable reports whether an entry is one that a guest proposes. Any other could end the process of every replica.
func relayable(entry []byte) bool {
	return len(entry) >= batchHeader && entry[0] == batchVersion &&
		(entry[1] == batchStreamed || entry[1] == batchBegins && len(entry) == batchHeader+8)
}

// hostedLog returns the log of a group if this node can serve its guests, else nil.
func (n *Node) hostedLog(shard uint64) *shardLog {
	l := n.logOf(shard)
	if l == nil || l.guest.on.Load() || l.sharer() == nil || !n.placed() || !l.started() {
		return nil
	}
	return l
}

func (g *guests) beginVisit(n *Node, m visitMessage, in *wire.Reader) {
	v := &visitor{
		log: n.hostedLog(m.shard), from: g, number: m.number,
		session: uint32(in.Uvarint()), stream: in.Uvarint(), answered: in.Uvarint(), seen: in.Uvarint(),
	}
	if v.log == nil || m.shard == 1 {
		g.out.send(verbEnded, m.shard, m.number, nil, nil)
		return
	}
	g.visits[m.shard] = v
	h := &v.log.hosting
	h.mu.Lock()
	h.visitors = append(h.visitors, v)
	h.mu.Unlock()
	v.wake()
}

func (g *guests) answer(ctx context.Context, l *shardLog, m visitMessage, seen uint64, question []byte) {
	applied := func() uint64 { // the lock makes it count all that a question has seen of a running Update
		l.replica.run.Lock()
		defer l.replica.run.Unlock()
		return l.replica.position.commands
	}
	err, answer := engine.ErrMoved, []byte(nil)
	for l != nil && !l.guest.on.Load() {
		if applied() < seen {
			if l.node.pauseFor(ctx, l.node.cfg.RTT/5) == nil {
				continue
			}
		} else if m.verb == verbCatchUp {
			err = l.CatchUp(ctx)
		} else {
			answer, err = l.sharer().Answer(ctx, question)
		}
		break
	}
	g.out.awaitRoom()
	if ctx.Err() != nil {
		return
	}
	if err != nil {
		g.out.send(verbUnanswer, m.shard, m.number, nil, nil)
	} else {
		g.out.send(verbAnswer, m.shard, m.number, appendVarints(nil, applied()), answer)
	}
}
