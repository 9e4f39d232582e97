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

// Arrivals returns the newest messages of a queue, for callers that poll it. Such messages may have been consumed before the next poll. So
// for a while after each call, it records the deliveries of that queue.
type Arrivals struct {
	core
	bodies  *bodyReader
	browser *Browser

	// The replica lock guards the fields below.
	recent map[model.QueueID]*recentDeliveries // nil if no queue is being recorded
	until  model.Instant                       // the latest recentDeliveries.until
}

// recentDeliveries is a ring of the newest delivered messages of a queue, indexed by their sequence numbers. It holds no reference to their
// records, so it pins no disk space. The local log can still read a record that was freed a moment ago, or reports that it cannot.
type recentDeliveries struct {
	until   model.Instant // when the recording ends, on the machine's clock
	entries [recentEntries]model.Entry
}

const (
	recordFor         = model.Instant(10 * time.Second) // after the last call for the queue
	recentEntries     = 256                             // for each queue; equal to bourse.MaxArrivals
	maxRecordedQueues = 100
)

// ArrivalPosition is how far the arrivals of a queue, or of its overlay, have come. Count can lag behind Seq, because a retry with
// Backoff.AtTail takes a sequence number but is no arrival.
type ArrivalPosition struct{ Seq, Count uint64 }

// ArrivalsRequest asks for the newest messages of a queue after a position.
type ArrivalsRequest struct {
	Queue model.QueueID
	After ArrivalPosition
	Limit int
	Bytes int // limits their bodies together; the message that exceeds it is the last one
}

// ArrivalsPage answers an ArrivalsRequest.
type ArrivalsPage struct {
	Now      ArrivalPosition
	Count    uint64            // of all messages that arrived after the requested position
	Messages []backend.Browsed // newest first
}

func arrivalsOf(r *Replica) *Arrivals { return &r.Arrivals }

var callArrivals = newHostCall("arrivals", arrivalsOf, (*Arrivals).newest)

// Newest returns the newest messages of a queue, including some that have already left it.
func (a *Arrivals) Newest(ctx context.Context, req ArrivalsRequest) (ArrivalsPage, error) {
	// ErrFull means that other shards have used up the room. This shard still has to report its position.
	if err := a.bodies.reserveAtProxy(ctx); err != nil && !errors.Is(err, outbound.ErrFull) {
		return ArrivalsPage{}, err
	}
	if a.state.IsProxy() && outbound.AccountOf(ctx) != nil {
		req.Bytes = min(req.Bytes, proxyReserveBytes)
	}
	page, err := callArrivals.do(ctx, a, req)
	a.bodies.addToAccount(ctx, page.Messages...)
	return page, err
}

func (a *Arrivals) newest(ctx context.Context, req ArrivalsRequest) (page ArrivalsPage, _ error) {
	after, bytes := req.After, 0
	page.Now = a.startRecording(req.Queue)
	if after.Seq > page.Now.Seq || after.Count > page.Now.Count { // the queue was recreated
		after = ArrivalPosition{}
	}
	page.Count = page.Now.Count - after.Count
	for seq := page.Now.Seq; seq > after.Seq && page.Now.Seq-seq < uint64(req.Limit) && bytes < req.Bytes; seq-- {
		if err := ctx.Err(); err != nil {
			return page, err
		}
		m, ok, err := a.read(ctx, req.Queue, seq)
		if errors.Is(err, outbound.ErrFull) { // the older messages count as missed
			break
		} else if err != nil {
			return page, err
		}
		if ok {
			page.Messages = append(page.Messages, m)
			bytes += m.Message.Size() + len(m.Journal)
		}
	}
	return page, nil
}

// startRecording returns the position of a queue, and records its deliveries for the next recordFor.
func (a *Arrivals) startRecording(id model.QueueID) ArrivalPosition {
	now := a.env.Now()
	a.state.Lock()
	defer a.state.Unlock()
	q := a.state.QueueLocked(id)
	if q == nil {
		return ArrivalPosition{}
	}
	if a.log.Local() != nil {
		now += a.state.MachineLocked().Ahead
		maps.DeleteFunc(a.recent, func(_ model.QueueID, r *recentDeliveries) bool { return r.until < now })
		if a.recent == nil {
			a.recent = map[model.QueueID]*recentDeliveries{}
		}
		if a.recent[id] == nil && len(a.recent) < maxRecordedQueues {
			a.recent[id] = &recentDeliveries{}
		}
		if r := a.recent[id]; r != nil {
			r.until = now + recordFor
			a.until = now + recordFor
		}
	}
	return ArrivalPosition{q.NextSeq - 1, q.Count.Enqueued}
}

func (a *Arrivals) recordingLocked() bool { return a.recent != nil }

// recordLocked records the deliveries among the effects of a command.
func (a *Arrivals) recordLocked(effects []machine.Effect) {
	if a.state.MachineLocked().Now > a.until {
		a.recent = nil
		return
	}
	for i := range effects {
		e := &effects[i]
		if e.Kind != machine.EffectDeliver || e.Deliveries > 1 { // a redelivery may have another sequence number
			continue
		}
		if r := a.recent[e.Queue]; r != nil && r.entries[e.Seq%recentEntries].Seq < e.Seq {
			r.entries[e.Seq%recentEntries] = model.Entry{
				Seq: e.Seq, Ref: e.Ref, Size: e.Size, Part: e.Part, Level: e.Level, Arrived: e.Arrived, Deliveries: 1,
			}
		}
	}
}

// read returns the message with a sequence number. If it has left the queue and was recorded, it is returned as it was at its first
// delivery. The error is that of bodyReader.reserve, or of the wait for the message's fsync.
func (a *Arrivals) read(ctx context.Context, id model.QueueID, seq uint64) (m backend.Browsed, ok bool, err error) {
	readContent := func() (final bool) {
		err = a.browser.awaitDurable(ctx, id, &m.Item)
		if err == nil {
			err = a.bodies.reserve(ctx, m.Entry.Size)
		}
		ok = err == nil && a.browser.readContent(&m) && m.Err == nil
		return ok || err != nil
	}
	m, missing := a.browser.locate(id, model.Position{Seq: seq})
	if missing == nil && readContent() {
		return m, ok, err
	}
	m = backend.Browsed{Item: model.Item{Position: model.Position{Seq: seq}}, QueueID: id}
	a.state.Lock()
	if r := a.recent[id]; r != nil {
		m.Entry = r.entries[seq%recentEntries]
		m.Offset = a.state.MachineLocked().Offset
	}
	if q := a.state.QueueLocked(id); q != nil {
		m.Shard = q.Def.ShardName()
	}
	a.state.Unlock()
	if m.Entry.Seq == seq {
		readContent()
	}
	return m, ok, err
}
