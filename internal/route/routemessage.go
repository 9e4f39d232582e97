package route

import (
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/errtext"
)

// This file routes a message from an exchange, a key and headers to queues. It reads an immutable table, takes no lock and allocates
// nothing.

// Route appends to dst the queues that a message goes to, each once and in the order in which they were declared. On an error it appends
// nothing. It does not allocate if dst has room for the queue of every matching binding. If nothing is appended, the message is unroutable.
//
// If the bindings of an exchange route the message to no queue, directly or through other exchanges, the exchange passes it to its
// alternate. Exchanges on the way do the same, the innermost first. Each exchange gets a message at most once.
//
// The error is ErrNoExchange if the exchange does not exist, ErrInvalid if the key is too long, and ErrTooMany if the message would pass
// more than MaxExchangeHops exchanges. The message is refused in that case, so that it never reaches only some of its queues.
func (t *Table) Route(exchange, key string, headers map[string]any, dst []QueueID) ([]QueueID, error) {
	return t.RouteKeys(exchange, key, nil, headers, dst, false)
}

// RouteKeys is Route for a message that may have further keys. Every exchange on the way matches all of them, and uses its alternate only
// if none leads to a queue. published says that the message is neither a dead letter nor the run of a schedule; an Internal exchange then
// refuses it with an *InvalidError.
func (t *Table) RouteKeys(exchange, key string, more []string, headers map[string]any, dst []QueueID, published bool) ([]QueueID, error) {
	return t.RouteContent(exchange, key, more, headers, &Content{}, dst, published)
}

// RouteContent is RouteKeys for a whole message.
func (t *Table) RouteContent(
	exchange, key string, more []string, headers map[string]any, content *Content, dst []QueueID, published bool,
) ([]QueueID, error) {
	if exchange == "" && len(key) <= MaxNameBytes && len(more) == 0 {
		// The default exchange has no bindings and no alternate, so most messages need no walk.
		if id, ok := t.queueNamed(key); ok {
			dst = append(dst, id)
		}
		return dst, nil
	}
	entry, ok := btree.Find(t.exchanges, namedExchange{name: exchange}) // t.exchange would cost every message one more call
	if !ok {
		return dst, noExchange(exchange)
	}
	ex := entry.value
	if published && ex.Internal {
		return dst, engine.Invalid("Message.Exchange", "is %q, which is Internal; publish to an exchange that is bound to it", exchange)
	}
	if len(key) > MaxNameBytes {
		return dst, ValidateKey("Message.RoutingKey", key)
	}
	for _, key := range more {
		if len(key) > MaxNameBytes {
			return dst, ValidateKey("Message.MoreKeys", key)
		}
	}
	w := walk{table: t, key: key, more: more, headers: headers, content: *content, dst: dst}
	w.add(ex)
	w.run()
	if w.tooMany {
		return dst, errtext.Errorf("exchange %q: its bindings route through more than %d exchanges: %w",
			exchange, MaxExchangeHops, engine.ErrTooMany)
	}
	if published && w.delayMillis > MaxDelayMillis {
		return dst, engine.Invalid("Message.Headers", "%s is larger than the limit of %d", DelayHeader, int64(MaxDelayMillis))
	}
	if w.emits > 1 {
		found := w.dst[len(dst):]
		slices.Sort(found)
		w.dst = w.dst[:len(dst)+len(slices.Compact(found))]
	}
	return w.dst, nil
}

// hopSet is a set of hops of a walk, one bit for each.
type hopSet uint64

// A walk has a bit for every hop.
const _ = uint(64 - MaxExchangeHops)

// walk is the path of one message through the exchanges. It lives on the stack of Route. Matching only adds hops and never calls back,
// because a cycle of calls would move the walk to the heap.
type walk struct {
	table   *Table
	key     string
	more    []string
	headers map[string]any
	dst     []QueueID
	emits   int // how often queues were appended to dst; a single append has no duplicates

	content     Content
	headersRead bool  // see readHeaders
	delayMillis int64 // set by a Delayed exchange

	hops       [MaxExchangeHops]*exchange // the exchanges found so far; those before next have been matched
	n, next    int
	routed     hopSet                  // the hops that have routed the message to a queue
	alternates hopSet                  // the hops with an alternate that has not been followed yet
	links      [MaxExchangeHops]hopSet // for each hop, the hops that it leads to
	tooMany    bool
}

// run matches every exchange that the first hop leads to.
func (w *walk) run() {
	for {
		for ; w.next < w.n; w.next++ {
			ex := w.hops[w.next]
			if ex.Delayed && w.holds(w.next, ex) {
				continue
			}
			w.match(w.next, ex, w.key)
			for i := 0; i < len(w.more) && w.matchesEachKey(ex); i++ {
				w.match(w.next, ex, w.more[i])
			}
		}
		// An exchange that has no alternate need not know whether it routed.
		if w.alternates&^w.routed == 0 || !w.askAlternates() {
			return
		}
	}
}

// add returns the index of the hop for ex, and adds a hop if ex is new.
func (w *walk) add(ex *exchange) int {
	for i, known := range w.hops[:w.n] {
		if known == ex {
			return i
		}
	}
	if w.n == len(w.hops) {
		w.tooMany = true
		return 0
	}
	at := w.n
	w.hops[at] = ex
	w.n++
	if ex.Alternate != "" {
		w.alternates |= 1 << at
	}
	return at
}

// match emits the targets of the matching bindings of ex, which is the hop with the index at.
func (w *walk) match(at int, ex *exchange, key string) {
	switch ex.Kind {
	case Direct:
		if ex.Name == "" {
			if id, ok := w.table.queueNamed(key); ok {
				w.emitQueue(at, id)
			}
			return
		}
		entry, _ := btree.Find(ex.direct, named[*targets]{name: key})
		w.emit(at, entry.value)
	case Fanout:
		w.emit(at, ex.fanout)
	case Topic:
		matchTopic(w, at, ex.topic, key)
	case HeadersMatch:
		w.readHeaders()
		matchHeaders(w, at, ex.headers)
	case ConsistentHash:
		if t := ex.hash.pick(w.hashKey(ex, key)); t != nil {
			w.emitTarget(at, t.queue, t.name)
		}
	}
}

func (w *walk) emit(at int, ts *targets) {
	if ts == nil {
		return
	}
	if len(ts.queues) > 0 {
		w.dst = append(w.dst, ts.queues...)
		w.emits++
		w.routed |= 1 << at
	}
	for _, name := range ts.exchanges {
		w.follow(at, name)
	}
}

func (w *walk) emitQueue(at int, id QueueID) {
	w.dst = append(w.dst, id)
	w.emits++
	w.routed |= 1 << at
}

// emitTarget emits a queue or, if queue is 0, an exchange.
func (w *walk) emitTarget(at int, queue QueueID, exchange string) {
	if queue != 0 {
		w.emitQueue(at, queue)
	} else {
		w.follow(at, exchange)
	}
}

// follow links the hop at to an exchange, if that exists. An alternate exchange need not exist.
func (w *walk) follow(at int, exchange string) {
	if ex, ok := w.table.exchange(exchange); ok {
		w.links[at] |= 1 << w.add(ex)
	}
}
