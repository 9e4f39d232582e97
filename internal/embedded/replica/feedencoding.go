package replica

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// news is what a host tells a guest about its consumers. There is one for each batch of deliveries, so the layout is fixed. A later release
// may append to it.
type news struct {
	clock    machine.Clock
	now      model.Instant
	effects  []machine.Effect
	messages [][]byte // for each effect, the stored message of a delivery; empty: the guest has to ask for it
	views    []consumerView

	// The first news of a feed has the whole state instead of the effects that led to it.
	first    bool
	queues   []model.QueueID // ascending
	holdings []holding
}

// consumerView is what a consumer's pool asks about its queue without waiting.
type consumerView struct {
	consumer             model.ConsumerID
	deliverable, unacked int
	peers                int
	opens                model.Instant
	grouped, room        bool // see backend.Backlog and Consumer.Peers
}

// holding is the state of one consumer in a machine.
type holding struct {
	consumer model.ConsumerID
	epoch    uint64
	held     []machine.Effect // its unacked deliveries, by tag
	holds    []uint64         // see machine.Queue.HoldsOf
}

func holdingOf(q *machine.Queue, id model.ConsumerID) (h holding, attached bool) {
	h = holding{consumer: id, epoch: q.EpochOf(id), holds: q.HoldsOf(id)}
	h.held, attached = q.UnackedAfter(id, 0, nil)
	return h, attached
}

func appendNumbers[T ~uint64 | ~uint32](dst []byte, numbers ...T) []byte {
	for _, n := range numbers {
		dst = wire.AppendUvarint(dst, uint64(n))
	}
	return dst
}

func appendEach[T any](dst []byte, all []T, one func([]byte, *T) []byte) []byte {
	dst = wire.AppendUvarint(dst, uint64(len(all)))
	for i := range all {
		dst = one(dst, &all[i])
	}
	return dst
}

func decodeEach[T any](r *wire.Reader, leastBytes int, one func(*wire.Reader) T) []T {
	all := make([]T, r.Count(leastBytes))
	for i := range all {
		all[i] = one(r)
	}
	return all
}

func appendNumber[T ~uint64 | ~uint32](dst []byte, n *T) []byte { return appendNumbers(dst, *n) }

func decodeNumber[T ~uint64 | ~uint32](r *wire.Reader) T { return T(r.Uvarint()) }

const leastEffectBytes = 27

func appendEffect(dst []byte, e *machine.Effect) []byte {
	dst = append(dst, byte(e.Kind), e.Part, e.Level)
	dst = appendNumbers(dst, uint64(e.Consumer), e.Tag, uint64(e.Slot), e.Seq, uint64(e.Ref))
	dst = appendNumbers(dst, e.Size, e.Deliveries, e.Failures)
	return wire.AppendUint64(wire.AppendUint64(dst, uint64(e.At)), uint64(e.Arrived))
}

func decodeEffect(r *wire.Reader) machine.Effect {
	return machine.Effect{
		Kind: machine.EffectKind(r.Byte()), Part: r.Byte(), Level: r.Byte(),
		Consumer: model.ConsumerID(r.Uvarint()), Tag: r.Uvarint(), Slot: model.SlotID(r.Uvarint()), Seq: r.Uvarint(),
		Ref: engine.Ref(r.Uvarint()), Size: uint32(r.Uvarint()), Deliveries: uint32(r.Uvarint()), Failures: uint32(r.Uvarint()),
		At: model.Instant(r.Uint64()), Arrived: model.Instant(r.Uint64()),
	}
}

// appendTo encodes n. message appends the stored message of an effect, or nothing.
func (n *news) appendTo(dst []byte, message func(dst []byte, e *machine.Effect) []byte) []byte {
	for _, at := range []model.Instant{n.clock.Ahead, n.clock.Offset, n.now} {
		dst = wire.AppendVarint(dst, int64(at))
	}
	dst = appendEach(dst, n.effects, appendEffect)
	for i := range n.effects {
		at := len(dst)
		dst = message(wire.AppendUint32(dst, 0), &n.effects[i])
		wire.AppendUint32(dst[:at], uint32(len(dst)-at-4))
	}
	dst = appendEach(dst, n.views, func(dst []byte, v *consumerView) []byte {
		dst = appendNumbers(dst, uint64(v.consumer), uint64(v.deliverable), uint64(v.unacked), uint64(v.peers), uint64(v.opens))
		return wire.AppendBool(wire.AppendBool(dst, v.grouped), v.room)
	})
	dst = appendEach(wire.AppendBool(dst, n.first), n.queues, appendNumber)
	return appendEach(dst, n.holdings, func(dst []byte, h *holding) []byte {
		dst = appendNumbers(dst, uint64(h.consumer), h.epoch)
		return appendEach(appendEach(dst, h.held, appendEffect), h.holds, appendNumber)
	})
}

// decodeNews returns news whose messages are parts of b.
func decodeNews(b []byte) (n news, _ error) {
	in := wire.NewReader(b)
	r := &in
	n.clock.Ahead = model.Instant(r.Varint())
	n.clock.Offset = model.Instant(r.Varint())
	n.now = model.Instant(r.Varint())
	n.effects = decodeEach(r, leastEffectBytes, decodeEffect)
	n.messages = make([][]byte, len(n.effects))
	for i := range n.messages {
		n.messages[i] = r.Fixed(int(int32(r.Uint32())))
	}
	n.views = decodeEach(r, 7, func(r *wire.Reader) consumerView {
		return consumerView{
			model.ConsumerID(r.Uvarint()), int(r.Uvarint()), int(r.Uvarint()), int(r.Uvarint()), model.Instant(r.Uvarint()),
			r.Bool(), r.Bool(),
		}
	})
	n.first = r.Bool()
	n.queues = decodeEach(r, 1, decodeNumber[model.QueueID])
	n.holdings = decodeEach(r, 4, func(r *wire.Reader) holding {
		return holding{
			model.ConsumerID(r.Uvarint()), r.Uvarint(),
			decodeEach(r, leastEffectBytes, decodeEffect), decodeEach(r, 1, decodeNumber[uint64]),
		}
	})
	return n, r.Err()
}
