package replicate

import (
	"context"
	"slices"
	"sync"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
)

// guests is the host's end of a passage. Only the goroutine of the connection uses visits.
type guests struct {
	env     *proxyEnv
	node    uint64
	out     *outbox
	visits  map[uint64]*visitor // by group
	running sync.WaitGroup      // the goroutines that answer questions
	asked   sync.Map            // by number, the context.CancelFunc of a question
}

// drain implements tunnelEnd.
func (g *guests) drain(write func(frame []byte) error) { g.out.drain(write) }

// receive implements tunnelEnd.
func (g *guests) receive(body []byte) error { return eachMessage(body, g.serve) }

// closed implements tunnelEnd.
func (g *guests) closed() {
	for _, v := range g.visits {
		v.end()
	}
	g.running.Wait()
}

// serve handles one message of a proxy. It does not block, and does not keep the payload.
func (g *guests) serve(m visitMessage) error {
	in := wire.NewReader(m.payload)
	switch v := g.visits[m.groupID]; m.verb {
	case verbVisit, verbLeave:
		if v != nil {
			delete(g.visits, m.groupID)
			v.end()
		}
		if m.verb == verbVisit {
			g.beginVisit(m, &in)
		}
	case verbBatch:
		if !relayable(m.payload) {
			return errBadFrame
		}
		if v != nil && !v.ended.Load() {
			h := v.host
			h.mu.Lock()
			defer h.mu.Unlock()
			if h.held {
				h.waiting = append(h.waiting, slices.Clone(m.payload))
			} else {
				h.log.proposeForGuest(m.payload)
			}
		}
	case verbAsk, verbCatchUp:
		seen, question := in.Uvarint(), slices.Clone(in.Rest())
		ctx, cancel := context.WithCancel(g.out.over)
		g.asked.Store(m.number, cancel)
		g.running.Go(func() { // ends with ctx; closed waits for it
			defer g.asked.Delete(m.number)
			defer cancel()
			g.answer(ctx, g.env.Server(m.groupID), m, seen, question)
		})
	case verbForget:
		if cancel, ok := g.asked.Load(m.number); ok {
			cancel.(context.CancelFunc)() //nolint:errcheck // nothing else is stored
		}
	}
	return in.Err()
}

func (g *guests) beginVisit(m visitMessage, in *wire.Reader) {
	v := &visitor{
		host: g.env.Server(m.groupID), from: g, number: m.number,
		session: uint32(in.Uvarint()), stream: in.Uvarint(), answered: in.Uvarint(), seen: in.Uvarint(),
	}
	if v.host == nil || m.groupID == 1 {
		g.out.send(verbEnded, m.groupID, m.number, nil, nil)
		return
	}
	g.visits[m.groupID] = v
	h := v.host
	h.mu.Lock()
	h.visitors = append(h.visitors, v)
	h.mu.Unlock()
	v.wake()
}

func (g *guests) answer(ctx context.Context, h *hosting, m visitMessage, seen uint64, question []byte) {
	applied := func() uint64 { // the lock makes it count all that a question has seen of a running Update
		h.replica.lock()
		defer h.replica.unlock()
		return h.replica.commandsLocked()
	}
	err, answer := engine.ErrMoved, []byte(nil)
	for h != nil && !h.log.proxied() {
		if applied() < seen {
			if h.env.Stopper.pauseFor(ctx, h.env.Timing.RTT/5) == nil {
				continue
			}
		} else if m.verb == verbCatchUp {
			err = h.log.CatchUp(ctx)
		} else {
			answer, err = h.log.sharer().Answer(ctx, question)
		}
		break
	}
	g.out.awaitRoom()
	if ctx.Err() != nil {
		return
	}
	if err != nil {
		g.out.send(verbUnanswer, m.groupID, m.number, nil, nil)
	} else {
		g.out.send(verbAnswer, m.groupID, m.number, appendVarints(nil, applied()), answer)
	}
}
