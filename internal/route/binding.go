package route

import (
	"cmp"
	"strings"

	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/wire"
)

// binding is a Binding in a table, with its defaults applied. Its Headers are kept only in encoded form, in identity: the caller's map may
// change, and a map for each binding would take more memory than everything else.
type binding struct {
	Binding
	queue    QueueID  // the target's incarnation, 0 if the target is an exchange
	identity string   // the encoded Headers; equal criteria give equal bytes
	criteria criteria // Headers prepared for matching, if it is at a HeadersMatch exchange and in a table
}

func newBinding(d Binding, kind ExchangeKind, queue QueueID) *binding {
	b := &binding{Binding: d.WithDefaults(kind), queue: queue, identity: string(AppendHeaders(nil, d.Headers))}
	b.Headers = nil
	return b
}

// headers returns the Headers of the declaration, as a new map.
func (b *binding) headers() map[string]any {
	h, err := DecodeHeaders([]byte(b.identity))
	invariant.Check(err == nil, "the headers of a binding do not decode")
	return h
}

// size returns the bytes of b in Table.Size.
func (b *binding) size() int64 {
	return int64(len(appendBinding(nil, &b.Binding, "")) - 1 + wire.UvarintLen(uint64(len(b.identity))) + len(b.identity))
}

func (b *binding) targetName() string { return cmp.Or(b.Queue, b.Destination) }

func (b *binding) sameTarget(o *binding) bool {
	return b.Queue == o.Queue && b.Destination == o.Destination
}

// compareTarget orders by target: exchanges before queues, then by name.
func (b *binding) compareTarget(o *binding) int {
	return cmp.Or(strings.Compare(b.Queue, o.Queue), strings.Compare(b.Destination, o.Destination))
}

// compareRest orders bindings of one exchange to one target.
func (b *binding) compareRest(o *binding) int {
	return cmp.Or(strings.Compare(b.Key, o.Key), strings.Compare(b.identity, o.identity), cmp.Compare(b.Weight, o.Weight),
		cmp.Compare(b.WeightFactor, o.WeightFactor))
}

// compareBinding is the order of the bindings of one exchange, and of Table.Bindings.
func compareBinding(a, b *binding) int {
	if c := cmp.Or(strings.Compare(a.Exchange, b.Exchange), a.compareTarget(b)); c != 0 {
		return c
	}
	return a.compareRest(b)
}

// compareInbound is the order of Table.inbound.
func compareInbound(a, b *binding) int {
	if c := cmp.Or(a.compareTarget(b), strings.Compare(a.Exchange, b.Exchange)); c != 0 {
		return c
	}
	return a.compareRest(b)
}
