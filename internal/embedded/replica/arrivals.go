package replica

import (
	"context"
	"errors"
	"maps"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/outbound"
)

// arrivals has the queues that callers of Arrivals follow. It is guarded by Replica.mu.
type arrivals struct {
	queues map[model.QueueID]*followed // nil: none
	until  model.Instant               // the latest followed.until
}

// followed is a ring of the newest delivered messages of a queue, indexed by seq. It holds no reference to their records, so it pins no
// disk space. The local log can still read a record that was freed a moment ago, or reports that it cannot.
type followed struct {
	until   model.Instant // of the machine
	entries [followedEntries]model.Entry
}

const (
	followFor       = model.Instant(10 * time.Second) // after the last call of Arrivals
	followedEntries = 256                             // of each queue: bourse.MaxArrivals
	maxFollowed     = 100                             // queues
)

// ArrivalsRequest asks for the newest messages of a queue after a position.
type ArrivalsRequest struct {
	Queue model.QueueID
	After Arrived
	Limit int
	Bytes int // of their bodies; the message that exceeds it is the last
}

// Arrivals answers an ArrivalsRequest.
type Arrivals struct {
	Now      Arrived
	Count    uint64            // of all messages after the position
	Messages []backend.Browsed // newest first
}

var askArrivals = newQuestion("arrivals", func(r *Replica, ctx context.Context, req ArrivalsRequest) (a Arrivals, _ error) {
	was, bytes := req.After, 0
	a.Now = r.follow(req.Queue)
	if was.Seq > a.Now.Seq || was.Count > a.Now.Count { // the queue was recreated
		was = Arrived{}
	}
	a.Count = a.Now.Count - was.Count
	for seq := a.Now.Seq; seq > was.Seq && a.Now.Seq-seq < uint64(req.Limit) && bytes < req.Bytes; seq-- {
		if err := ctx.Err(); err != nil {
			return a, err
		}
		m, ok, err := r.arrival(ctx, req.Queue, seq)
		if errors.Is(err, outbound.ErrFull) { // the older ones are missed
			break
		} else if err != nil {
			return a, err
		}
		if ok {
			a.Messages = append(a.Messages, m)
			bytes += len(m.Message.Body)
		}
	}
	return a, nil
})

// Arrivals returns the newest messages of a queue, also some that have left it.
func (r *Replica) Arrivals(ctx context.Context, req ArrivalsRequest) (Arrivals, error) {
	// After ErrFull other shards have used the room, and this one still has to report its position.
	if err := r.reserveAtGuest(ctx); err != nil && !errors.Is(err, outbound.ErrFull) {
		return Arrivals{}, err
	}
	if r.IsGuest() && outbound.AccountOf(ctx) != nil {
		req.Bytes = min(req.Bytes, guessedBytes)
	}
	a, err := askArrivals.ask(ctx, r, req)
	r.noteBodies(ctx, a.Messages...)
	return a, err
}

// follow returns the position of a queue, and records its deliveries for the next followFor.
func (r *Replica) follow(id model.QueueID) Arrived {
	now := r.env.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	q := r.m.Queues[id]
	if q == nil {
		return Arrived{}
	}
	if r.Local != nil {
		now += r.m.Ahead
		maps.DeleteFunc(r.arrivals.queues, func(_ model.QueueID, f *followed) bool { return f.until < now })
		if r.arrivals.queues == nil {
			r.arrivals.queues = map[model.QueueID]*followed{}
		}
		if r.arrivals.queues[id] == nil && len(r.arrivals.queues) < maxFollowed {
			r.arrivals.queues[id] = &followed{}
		}
		if f := r.arrivals.queues[id]; f != nil {
			f.until = now + followFor
			r.arrivals.until = now + followFor
		}
	}
	return Arrived{q.NextSeq - 1, q.Count.Enqueued}
}

func (r *Replica) noteDeliveriesLocked(effects []machine.Effect) {
	if r.m.Now > r.arrivals.until {
		r.arrivals.queues = nil
		return
	}
	for i := range effects {
		e := &effects[i]
		if e.Kind != machine.EffectDeliver || e.Deliveries > 1 { // a redelivery may have another seq
			continue
		}
		if f := r.arrivals.queues[e.Queue]; f != nil && f.entries[e.Seq%followedEntries].Seq < e.Seq {
			f.entries[e.Seq%followedEntries] = model.Entry{
				Seq: e.Seq, Ref: e.Ref, Size: e.Size, Part: e.Part, Level: e.Level, Arrived: e.Arrived, Deliveries: 1,
			}
		}
	}
}

// Arrived is the position of a queue or its overlay. Count can lag behind Seq, because Backoff.AtTail uses a seq without an arrival.
type Arrived struct{ Seq, Count uint64 }

// arrival returns the message with a seq. One that has left the queue is returned as it was at its first delivery, if follow recorded it.
// The error is that of reserve.
func (r *Replica) arrival(ctx context.Context, id model.QueueID, seq uint64) (m backend.Browsed, ok bool, err error) {
	read := func() bool {
		err = r.reserve(ctx, m.Entry.Size)
		ok = err == nil && r.fill(&m) && m.Err == nil
		return ok || err != nil
	}
	m, missing := r.locate(id, model.Position{Seq: seq})
	if missing == nil && read() {
		return m, ok, err
	}
	m = backend.Browsed{Item: model.Item{Position: model.Position{Seq: seq}}, QueueID: id}
	r.mu.Lock()
	if f := r.arrivals.queues[id]; f != nil {
		m.Entry = f.entries[seq%followedEntries]
		m.Offset = r.m.Offset
	}
	if q := r.m.Queues[id]; q != nil {
		m.Shard = q.Def.ShardName()
	}
	r.mu.Unlock()
	if m.Entry.Seq == seq {
		read()
	}
	return m, ok, err
}
