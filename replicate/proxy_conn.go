package replicate

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"net"
	"sync"

	"github.com/boursemq/bourse/internal/wire"
)

// A guest reaches a host over a passage: one connection for all groups, in which frames go both ways. A frameVisit holds any number of
// messages:
//
//	length of the rest, 4; verb, 1; group, varint; number, varint; payload
//
// The number identifies a visit or a question. A later release may add verbs, which an earlier one ignores.
const (
	// From the guest.
	verbVisit   = 1 // begins a visit, and ends the one before. Payload: session, stream, last sequence answered, commands seen
	verbLeave   = 2
	verbBatch   = 3 // a Raft entry to propose
	verbAsk     = 4 // commands seen, and a question for the machine
	verbCatchUp = 5 // a question that is answered after a read index
	verbForget  = 6 // nobody waits for the answer any more

	// From the host.
	verbNews     = 11 // see visitor.appendNews
	verbAnswer   = 12 // commands applied, and the answer of the machine
	verbEnded    = 13 // the visit is over: the node is no host, or its state was replaced
	verbUnanswer = 14 // the node is no host

	outboxBytes = 8 << 20 // waiting in an outbox make a host wait before it adds to it
)

// visitMessage is one message of a passage. The receiver may keep payload.
type visitMessage struct {
	verb          byte
	shard, number uint64
	payload       []byte
}

// eachMessage decodes the body of a frameVisit.
func eachMessage(body []byte, f func(visitMessage) error) error {
	for all := wire.NewReader(body); all.Len() > 0; {
		size := all.Uint32()
		if all.Err() != nil || uint64(size) > uint64(all.Len()) {
			return errBadFrame
		}
		one := wire.NewReader(all.Fixed(int(size)))
		m := visitMessage{verb: one.Byte(), shard: one.Uvarint(), number: one.Uvarint()}
		if one.Err() != nil {
			return errBadFrame
		}
		m.payload = one.Rest()
		if f(m) != nil {
			return errBadFrame
		}
	}
	return nil
}

// outbox collects the messages for one connection, so that senders never wait for the network and messages share writes. Its methods may
// be called concurrently.
type outbox struct {
	over context.Context // fixed, as is wake; ends with the connection
	wake chan struct{}   // capacity 1

	mu     sync.Mutex // guards below; leaf
	frames [][]byte   // each with room for its header
	bytes  int
	spare  []byte
	room   chan struct{} // closed when frames is taken; nil: nobody waits
}

func newOutbox(over context.Context) *outbox {
	return &outbox{over: over, wake: make(chan struct{}, 1)}
}

// send adds a message whose payload has two parts. It copies them.
func (o *outbox) send(verb byte, shard, number uint64, head, rest []byte) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.over.Err() != nil {
		return
	}
	if n := len(o.frames); n == 0 || len(o.frames[n-1]) > framePiece {
		o.frames = append(o.frames, append(o.spare, make([]byte, frameHeader)...))
		o.spare = nil
	}
	b := &o.frames[len(o.frames)-1]
	at := len(*b)
	*b = wire.AppendUvarint(wire.AppendUvarint(append(*b, 0, 0, 0, 0, verb), shard), number)
	*b = append(append(*b, head...), rest...)
	binary.LittleEndian.PutUint32((*b)[at:], uint32(len(*b)-at-4))
	o.bytes += len(*b) - at
	signal(o.wake)
}

// awaitRoom returns when the outbox is not full, or the connection has ended.
func (o *outbox) awaitRoom() {
	o.mu.Lock()
	if o.bytes < outboxBytes {
		o.mu.Unlock()
		return
	}
	if o.room == nil {
		o.room = make(chan struct{})
	}
	room := o.room
	o.mu.Unlock()
	select {
	case <-room:
	case <-o.over.Done():
	}
}

// drain writes until the connection ends.
func (o *outbox) drain(conn net.Conn, summed bool) {
	var written []byte
	for out := (frames{summed: summed}); ; {
		select {
		case <-o.wake:
		case <-o.over.Done():
			return
		}
		o.mu.Lock()
		all := o.frames
		o.frames = nil
		o.bytes = 0
		if cap(written) <= outboxKept {
			o.spare = written[:0]
		}
		if o.room != nil {
			close(o.room)
			o.room = nil
		}
		o.mu.Unlock()
		written = nil
		for _, written = range all {
			if write(conn, out.seal(frameVisit, written)) != nil {
				return
			}
		}
		out.buffer = nil
	}
}

// outboxKept is the largest buffer that an outbox uses again. A node has two outboxes for each other node.
const outboxKept = 256 << 10

// passage is the guest's end of the connection to a host.
type passage struct {
	node uint64
	*outbox

	mu        sync.Mutex // guards questions; leaf
	questions map[uint64]chan visitMessage
}

// passages has the passages of a node that are open or being opened.
type passages struct {
	mu  sync.Mutex // guards all; before the locks of the transport
	all map[uint64]*passage
}

// passageTo returns the passage to a member, which may not be connected yet; nil: there is no such member.
func (n *Node) passageTo(node uint64) *passage {
	t, ps := n.transport, &n.passages
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if p := ps.all[node]; p != nil && p.over.Err() == nil {
		return p
	}
	t.current.mu.Lock() // so that no goroutine starts after Close has begun to wait
	defer t.current.mu.Unlock()
	r := t.remotes()[node]
	if r == nil || r.over.Err() != nil {
		return nil
	}
	tie := newTie(r.over)
	p := &passage{node: node, outbox: newOutbox(tie.ctx), questions: map[uint64]chan visitMessage{}}
	if ps.all == nil {
		ps.all = map[uint64]*passage{}
	}
	ps.all[node] = p
	t.serving.Go(func() { // until the connection ends; Close ends that, and waits
		_ = n.keepPassage(p, r, tie) // keepContact reports why a member cannot be reached
		tie.release()
		ps.mu.Lock()
		if ps.all[node] == p {
			delete(ps.all, node)
		}
		ps.mu.Unlock()
		for _, l := range n.allLogs() {
			l.poke()
		}
	})
	return p
}

// keepPassage connects, and passes on what the host sends.
func (n *Node) keepPassage(p *passage, r *remote, tie *tie) error {
	t := n.transport
	tie.pending = true
	l, err := t.greetedLine(r, t.bind(r, tie), tie)
	if err != nil {
		return err
	}
	defer l.drop()
	if l.refusal != nil || l.answer == nil {
		return errTurnedAway
	}
	t.serving.Go(func() { defer tie.cancel(); p.drain(l.conn, l.out.summed) }) // it ends with the tie; Close waits for it
	for in := bufio.NewReaderSize(l.conn, 4<<10); ; {
		kind, body, err := (&frames{summed: l.in.summed}).read(in) // deliveries keep the buffer
		if err != nil {
			return err
		}
		if kind != frameVisit || !t.flows(p.node) {
			return errTurnedAway
		}
		if err := eachMessage(body, func(m visitMessage) error { return n.hear(p, m) }); err != nil {
			return err
		}
	}
}

func (n *Node) hear(p *passage, m visitMessage) error {
	switch m.verb {
	case verbNews, verbEnded:
		if l := n.anyLog(m.shard); l != nil {
			return l.hearHost(m)
		}
	case verbAnswer, verbUnanswer:
		p.mu.Lock()
		defer p.mu.Unlock()
		if answer := p.questions[m.number]; answer != nil {
			delete(p.questions, m.number)
			answer <- m
		}
	}
	return nil
}

var errHostGone = errors.New("the host does not answer")

// ask sends a question and waits for the answer. The error is errHostGone if the passage or visit ends first, or that of ctx.
func (p *passage) ask(ctx, visit context.Context, verb byte, shard uint64, head, rest []byte) ([]byte, error) {
	number, answer := newStreamID(), make(chan visitMessage, 1)
	p.mu.Lock()
	p.questions[number] = answer
	p.mu.Unlock()
	p.send(verb, shard, number, head, rest)
	err := errHostGone
	select {
	case m := <-answer:
		if m.verb == verbAnswer {
			return m.payload, nil
		}
		return nil, err
	case <-visit.Done():
	case <-ctx.Done():
		err = ctx.Err()
	}
	p.mu.Lock()
	delete(p.questions, number)
	p.mu.Unlock()
	p.send(verbForget, shard, number, nil, nil)
	return nil, err
}
