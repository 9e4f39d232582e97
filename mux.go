package bourse

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"

	"github.com/boursemq/bourse/engine"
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
		if d.b != nil { // otherwise a test has made d
			d.b.unknownKinds.tell(d.b.log, d.Queue, kind, d.ID)
			d.lease.ReleaseUnknownKind(ctx, d.b.clock, max(d.Deliveries-d.Failures, 1))
		}
		return fmt.Errorf("%w %.255q", ErrUnknownKind, kind)
	}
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

func (u *unknownKinds) tell(log *slog.Logger, queue, kind, id string) {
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
		log.Warn("further kinds that no handler knows are not logged", "queue", queue, "kinds", before)
	default:
		log.Warn("messages of a kind that no handler here knows are put back", "queue", queue, "kind", key.kind, "id", strings.Clone(id))
	}
}
