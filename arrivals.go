package bourse

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/local"
	"github.com/boursemq/bourse/internal/machine"
)

// MaxArrivals is the most messages that one call of Broker.Arrivals returns.
const MaxArrivals = 256

// mostArrivalBytes ends a call of Arrivals. The message that passes it is the oldest that is returned.
const mostArrivalBytes = 64 << 20

// Arrivals are the messages that have come into a queue between two calls of Broker.Arrivals.
type Arrivals struct {
	Messages []*Browsed // by arrival
	Missed   uint64     // messages that arrived too, and are not among them
	Next     string     // for the next call
}

// Arrivals follows a queue and takes no message. It returns at once, with the newest messages that have arrived since the call
// whose Next is after, at most limit of them. With an empty after it returns those of the last arrivals that are still there.
//
// For ten seconds after a call the broker notes what the queue delivers to subscriptions, for up to 100 queues. So a message
// that a consumer has finished meanwhile is returned too, as StateUnacked and without a Holder. That is not so for transient
// messages, nor in a cluster.
//
// No publisher or consumer waits for the caller, so messages can be missed: those beyond limit, which is 0 to MaxArrivals,
// those beyond 64 MiB, those that cannot be read any more, and others that have left the queue.
//
// Errors: ErrNotFound, ErrQueueGone, ErrLocked, ErrClosed, an *InvalidError, ctx.Err().
func (b *Broker) Arrivals(ctx context.Context, queue, after string, limit int) (Arrivals, error) {
	a, err := b.arrivals(ctx, queue, after, limit)
	if err != nil {
		return Arrivals{}, errorf("arrivals of %.255q: %w", queue, err)
	}
	return a, nil
}

// arrived says how far the durable or the transient part of a queue has come. Backoff.AtTail takes a seq, and is no arrival.
type arrived struct{ seq, count uint64 }

const arrivalsToken = "a%x-%x-%x-%x-%x"

func (b *node) arrivals(ctx context.Context, queue, after string, limit int) (a Arrivals, err error) {
	if limit < 0 || limit > MaxArrivals {
		return a, engine.Invalid("limit", "is %d, want 0 to %d", limit, MaxArrivals)
	}
	var id uint64
	var was, now [2]arrived
	if _, err := fmt.Sscanf(after, arrivalsToken, &id, &was[0].seq, &was[0].count, &was[1].seq, &was[1].count); err != nil && after != "" {
		return a, engine.Invalid("after", "is %.80q, which is not the Next of an earlier call", after)
	}
	def, base, err := b.findMessage(ctx, Locator{Queue: queue})
	if w := wholeIn(err); w != nil {
		return b.arrivalsOfWhole(ctx, w, after, limit)
	} else if err != nil {
		return a, err
	}
	var total uint64
	for i, s := range []*shard{base, b.placement.transientPart(def.ID)} {
		if s == nil {
			continue
		}
		now[i] = s.follow(def.ID)
		if id != uint64(def.ID) || was[i].seq > now[i].seq || was[i].count > now[i].count { // another queue of that name
			was[i] = arrived{}
		}
		total += now[i].count - was[i].count
		w, bytes := &browsing{b: b, shard: s, queue: def}, uint64(0)
		for seq := now[i].seq; seq > was[i].seq && now[i].seq-seq < uint64(limit) && bytes < mostArrivalBytes; seq-- {
			if err := ctx.Err(); err != nil {
				return a, err
			}
			if m := w.arrival(seq); m != nil {
				a.Messages, bytes = append(a.Messages, m), bytes+uint64(len(m.Body))
			}
		}
	}
	slices.Reverse(a.Messages)
	slices.SortStableFunc(a.Messages, func(x, y *Browsed) int { return x.EnqueuedAt.Compare(y.EnqueuedAt) })
	a.Messages = a.Messages[max(0, len(a.Messages)-limit):]
	if after != "" {
		a.Missed = total - min(total, uint64(len(a.Messages)))
	}
	a.Next = fmt.Sprintf(arrivalsToken, uint64(def.ID), now[0].seq, now[0].count, now[1].seq, now[1].count)
	return a, b.open()
}

// arrival returns the message with a number, or nil.
func (w *browsing) arrival(seq uint64) *Browsed {
	if w.lookAt(machine.Position{Seq: seq}) == nil {
		if m, err := w.read(&w.page[0]); m != nil && err == nil {
			return m
		}
	}
	if !w.lookBack(seq) {
		return nil
	}
	m, err := w.read(&w.page[0])
	if m == nil || err != nil {
		return nil
	}
	m.State = StateUnacked
	return m
}

// followed has the newest messages of a queue that were delivered, by seq modulo its length. It holds no reference to their
// records, so it keeps no space in use. The local log still reads a record that was freed a moment ago, or says that it cannot.
type followed struct {
	until   instant // of the machine
	entries [MaxArrivals]machine.Entry
}

const (
	followFor    = instant(10 * time.Second) // after the last call of Arrivals
	mostFollowed = 100                       // queues
)

// follow returns how far a queue has come, and notes its deliveries from now on.
func (s *shard) follow(id queueID) arrived {
	now := s.b.now()
	s.mu.Lock()
	defer s.mu.Unlock()
	q := s.m.Queues[id]
	if q == nil {
		return arrived{}
	}
	if _, isLocal := s.log.(*local.Log); isLocal {
		now += s.m.Ahead
		maps.DeleteFunc(s.followed, func(_ queueID, f *followed) bool { return f.until < now })
		if s.followed == nil {
			s.followed = map[queueID]*followed{}
		}
		if s.followed[id] == nil && len(s.followed) < mostFollowed {
			s.followed[id] = &followed{}
		}
		if f := s.followed[id]; f != nil {
			f.until, s.followEnds = now+followFor, now+followFor
		}
	}
	return arrived{q.NextSeq - 1, q.Count.Enqueued}
}

// noteDeliveriesLocked notes the first deliveries of the queues that are followed.
func (s *shard) noteDeliveriesLocked(effects []machine.Effect) {
	if s.m.Now > s.followEnds {
		s.followed = nil
		return
	}
	for i := range effects {
		e := &effects[i]
		if e.Kind != machine.EffectDeliver || e.Deliveries > 1 { // a later one may have another seq
			continue
		}
		if f := s.followed[e.Queue]; f != nil && f.entries[e.Seq%MaxArrivals].Seq < e.Seq {
			f.entries[e.Seq%MaxArrivals] = machine.Entry{
				Seq: e.Seq, Ref: e.Ref, Size: e.Size, Part: e.Part, Level: e.Level, Arrived: e.Arrived, Deliveries: 1,
			}
		}
	}
}

// lookBack makes a page of a message as it was at its first delivery, if that was noted.
func (w *browsing) lookBack(seq uint64) bool {
	w.shard.mu.Lock()
	defer w.shard.mu.Unlock()
	f := w.shard.followed[w.queue.ID]
	if f == nil || f.entries[seq%MaxArrivals].Seq != seq {
		return false
	}
	w.wall, w.page = w.shard.m.Offset, []machine.Item{{Position: machine.Position{Seq: seq}, Entry: f.entries[seq%MaxArrivals]}}
	return true
}
