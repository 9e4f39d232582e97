package bourse

import (
	"context"
	"fmt"
	"hash/crc32"
	"strings"
	"sync"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/machine"
)

// KindHandler is the Handler of one kind, for Mux. Kind.Handle makes a typed one.
type KindHandler struct {
	Kind    string // a Kind.Name; "" stands for the messages that have no kind
	Handler Handler
}

// Mux returns a Handler that gives each message to the handler of its kind. It panics if a kind has two handlers, or a
// handler is nil.
//
// A message of another kind is put back for a process that knows it, such as a newer release of the program. So is a
// message without a kind, unless there is a handler for "". That is no failure, however often it happens. Options.Logger
// is told once of each such kind in each queue, and the error is ErrUnknownKind. The delivery is settled by then, so no
// Middleware can ack it by mistake.
//
// If another consumer has room, a Work stands aside for a fifth of a second, so that the message goes there whatever
// their priorities. It does that at most once a second. Otherwise the message pauses, and those behind it go on: at first
// for up to 100 ms, and twice as long each time, up to 30 s. The pauses are longer if such messages would take more
// than a third of a consumer's time or of Queue.Rate, or more than 100 a second would come back.
//
// Meanwhile its TTL runs and its group waits for it. With Queue.SingleActiveConsumer it waits until a process that knows
// its kind is the active one.
func Mux(handlers ...KindHandler) Handler {
	byKind := make(map[string]Handler, len(handlers))
	for _, h := range handlers {
		switch {
		case h.Handler == nil:
			panic(errorf("mux: kind %.255q: %w", h.Kind, engine.Invalid("KindHandler.Handler", "is nil")))
		case byKind[h.Kind] != nil:
			panic(errorf("mux: %w", engine.Invalid("KindHandler.Kind", "%.255q has two handlers", h.Kind)))
		}
		byKind[h.Kind] = h.Handler
	}
	return func(ctx context.Context, d *Delivery) error {
		kind := d.Kind()
		if h := byKind[kind]; h != nil {
			return h(ctx, d)
		}
		if d.loan.sub != nil { // otherwise a test has made d
			putBack(ctx, d, kind)
		}
		return fmt.Errorf("%w %.255q", ErrUnknownKind, kind)
	}
}

// putBack releases a delivery of an unknown kind. After an error it is over already, or Work releases it for ErrUnknownKind.
func putBack(ctx context.Context, d *Delivery, kind string) {
	s, _ := d.loan.sub.whole()
	s.b.unknownKinds.tell(s.b, d.Queue, kind, d.ID)
	if s.lane == nil || !s.lane.handOver(ctx, d) {
		_ = d.loan.settle(machine.VerdictRelease, s.unknownPause(d), "", nil)
	}
}

// The pauses of messages of an unknown kind.
const (
	firstUnknownPause = 100 * time.Millisecond
	mostUnknownPause  = 30 * time.Second
	// A message returns to its old place, ahead of newer ones. So with a fixed pause enough of them would keep a consumer busy, and starve
	// the others. After freeUnknownRounds they come back one in each unknownSpacing.
	freeUnknownRounds   = 3
	leastUnknownSpacing = 10 * time.Millisecond
	mostUnknownSpacing  = time.Second
)

func (s *consumer) unknownPause(d *Delivery) time.Duration {
	round := max(d.Deliveries-d.Failures, 1)
	half := min(firstUnknownPause<<min(round-1, 16), mostUnknownPause) / 2
	// The pauses differ, or all would come back together while the process that knows them has room for few.
	pause := half + half>>8*time.Duration(crc32.ChecksumIEEE([]byte(d.loan.id))>>(round%24)&0xff)
	for now := int64(s.b.now()); round > freeUnknownRounds; {
		last := s.unknownUntil.Load()
		if next := min(max(last, now)+int64(s.unknownSpacing(d)), now+int64(MaxDelay)); s.unknownUntil.CompareAndSwap(last, next) {
			return min(max(pause, time.Duration(next-now)), MaxDelay)
		}
	}
	return pause
}

// unknownSpacing is long enough that messages like d fill a third of the prefetch, by the time that d has taken since it was sent.
func (s *consumer) unknownSpacing(d *Delivery) time.Duration {
	def := s.shard.settingsOr(s.queue)
	took := time.Duration(s.b.now()-instant(d.loan.deadline.Load())) + def.AckDeadline
	spacing := min(max(3*took/time.Duration(max(s.prefetch, 1)), leastUnknownSpacing), mostUnknownSpacing)
	return max(spacing, s.b.rateSpacing(&def))
}

// rateSpacing is the time between two deliveries to each consumer with which all together take a sixth of Queue.Rate; 0 without one.
// Pauses and hand-overs each keep to it.
func (b *node) rateSpacing(def *machine.QueueDef) time.Duration {
	r := def.Rate
	if r.Deliveries == 0 {
		return 0
	}
	shares := time.Duration(6 * max(len(b.placement.of(def.ID).consumerStats(def.ID)), 1))
	return min(r.Per/time.Duration(r.Deliveries), MaxDelay/shares) * shares
}

// A Work stands aside for handOverTime, at most once in each handOverPeriod. The periods are the same for all nodes. So a message can
// pass several consumers that do not know it, before the first is back.
const (
	handOverTime   = 200 * time.Millisecond
	handOverPeriod = instant(time.Second)
)

// handOver releases d while this consumer gets nothing, if another one has room. With a pause alone the queue might choose this one each
// time, for its priority or because it holds fewer messages. It reports whether d was released.
func (l *lane) handOver(ctx context.Context, d *Delivery) bool {
	def := l.sub.shard.settingsOr(l.sub.queue)
	period := int64(l.w.b.now() / max(handOverPeriod, instant(l.w.b.rateSpacing(&def))))
	if l.stoodAside.Load() == period || l.sub.halted.Load() || !l.othersHaveRoom() {
		return false
	}
	released := make(chan struct{})
	if l.standAside(func() {
		l.stoodAside.Store(period)
		_ = d.loan.settle(machine.VerdictRelease, 0, "", nil) // as in putBack
		close(released)
		l.w.pause(handOverTime)
	}) == nil {
		return false
	}
	_, done := chans.Await(ctx, released)
	return done
}

// unknownKinds is the kinds that the log was told of. It forgets none, or a stream of new names would fill the log.
type unknownKinds struct {
	mu   sync.Mutex // guards told; leaf lock
	told map[queueKind]bool
}

// queueKind is a kind in a queue.
type queueKind struct{ queue, kind string }

// queueKindOf makes kind a name of valid text, which shares no memory with a delivery.
func queueKindOf(queue, kind string) queueKind {
	return queueKind{strings.Clone(queue), strings.Clone(strings.ToValidUTF8(kind[:min(len(kind), MaxNameBytes)], "?"))}
}

// mostUnknownKinds is how many kinds a broker tells of.
const mostUnknownKinds = 1000

func (u *unknownKinds) tell(b *node, queue, kind, id string) {
	key := queueKindOf(queue, kind)
	u.mu.Lock()
	before := len(u.told)
	first := before <= mostUnknownKinds && !u.told[key]
	if first {
		if u.told == nil {
			u.told = map[queueKind]bool{}
		}
		u.told[key] = true
	}
	u.mu.Unlock()
	switch {
	case !first:
	case before == mostUnknownKinds:
		b.log.Warn("further kinds that no handler knows are not logged", "queue", queue, "kinds", before)
	default:
		b.log.Warn("messages of a kind that no handler here knows are put back", "queue", queue, "kind", key.kind, "id", strings.Clone(id))
	}
}
