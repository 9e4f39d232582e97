package consumer

import (
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// feedBatch is what a host sends to a proxy about that node's consumers. There is one for each batch of deliveries, so it has a compact
// fixed layout and not the named fields of package codec. New fields go behind all times of appendStaleTimes.
type feedBatch struct {
	clock    machine.Clock
	now      model.Instant
	effects  []machine.Effect
	messages [][]byte // for each effect, the stored message of a delivery; if it is empty, the proxy has to fetch it
	views    []queueView

	// The first batch of a feed has the whole state, in place of the effects that led to it.
	first  bool
	queues []model.QueueID // all queues of the replica, ascending
	states []consumerState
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

func decodeEach[T any](r *wire.Reader, minBytes int, one func(*wire.Reader) T) []T {
	all := make([]T, r.Count(minBytes))
	for i := range all {
		all[i] = one(r)
	}
	return all
}

func appendNumber[T ~uint64 | ~uint32](dst []byte, n *T) []byte { return appendNumbers(dst, *n) }

func decodeNumber[T ~uint64 | ~uint32](r *wire.Reader) T { return T(r.Uvarint()) }

const minEffectBytes = 27

// canWaitBit in the kind of an effect stands for Effect.CanWait. Only a consumer with a window gets it, so the proxy knows it.
const canWaitBit = 0x80

// crashesBit in the kind of an effect says that Crashes and NearLimit follow it. Suspects exist only once all nodes know this.
const crashesBit = 0x40

func appendEffect(dst []byte, e *machine.Effect) []byte {
	kind := byte(e.Kind)
	if e.CanWait {
		kind |= canWaitBit
	}
	if e.Crashes == 0 {
		dst = append(dst, kind)
	} else {
		dst = wire.AppendBool(append(dst, kind|crashesBit, e.Crashes), e.NearLimit)
	}
	dst = append(dst, e.Part, e.Level)
	dst = appendNumbers(dst, uint64(e.Consumer), e.Tag, uint64(e.Slot), e.Seq, uint64(e.Ref))
	dst = appendNumbers(dst, e.Size, e.Deliveries, e.Failures)
	return wire.AppendUint64(wire.AppendUint64(dst, uint64(e.At)), uint64(e.Arrived))
}

func decodeEffect(r *wire.Reader) machine.Effect {
	kind, crashes := r.Byte(), byte(0)
	nearLimit := false
	if kind&crashesBit != 0 {
		crashes = r.Byte()
		nearLimit = r.Bool()
	}
	return machine.Effect{
		Kind: machine.EffectKind(kind &^ (canWaitBit | crashesBit)), CanWait: kind&canWaitBit != 0, Crashes: crashes, NearLimit: nearLimit,
		Part: r.Byte(), Level: r.Byte(),
		Consumer: model.ConsumerID(r.Uvarint()), Tag: r.Uvarint(), Slot: model.SlotID(r.Uvarint()), Seq: r.Uvarint(),
		Ref: logapi.Ref(r.Uvarint()), Size: uint32(r.Uvarint()), Deliveries: uint32(r.Uvarint()), Failures: uint32(r.Uvarint()),
		At: model.Instant(r.Uint64()), Arrived: model.Instant(r.Uint64()),
	}
}

// appendTo encodes b. message appends the stored message of an effect, or nothing.
func (b *feedBatch) appendTo(dst []byte, message func(dst []byte, e *machine.Effect) []byte) []byte {
	for _, at := range []model.Instant{b.clock.Ahead, b.clock.Offset, b.now} {
		dst = wire.AppendVarint(dst, int64(at))
	}
	dst = appendEach(dst, b.effects, appendEffect)
	for i := range b.effects {
		at := len(dst)
		dst = message(wire.AppendUint32(dst, 0), &b.effects[i])
		wire.AppendUint32(dst[:at], uint32(len(dst)-at-4))
	}
	dst = appendEach(dst, b.views, func(dst []byte, v *queueView) []byte {
		dst = appendNumbers(dst, uint64(v.consumer), uint64(v.deliverable), uint64(v.unacked), uint64(v.peers), uint64(v.rateOpens))
		return wire.AppendBool(wire.AppendBool(dst, v.grouped), v.peerHasRoom)
	})
	dst = appendEach(wire.AppendBool(dst, b.first), b.queues, appendNumber)
	dst = appendEach(dst, b.states, func(dst []byte, cs *consumerState) []byte {
		dst = appendNumbers(dst, uint64(cs.consumer), cs.epoch)
		return appendEach(appendEach(dst, cs.unacked, appendEffect), cs.holds, appendNumber)
	})
	return b.appendStaleTimes(dst)
}

// allEffects yields the effects of b, and then the deliveries in its states.
func (b *feedBatch) allEffects(yield func(*machine.Effect) bool) {
	for i := range b.effects {
		if !yield(&b.effects[i]) {
			return
		}
	}
	for _, cs := range b.states {
		for i := range cs.unacked {
			if !yield(&cs.unacked[i]) {
				return
			}
		}
	}
}

// appendStaleTimes appends Effect.StaleAt for each of allEffects, up to the last that has one. This ends the batch, so a proxy that does
// not know these times ignores them.
func (b *feedBatch) appendStaleTimes(dst []byte) []byte {
	end := len(dst)
	for e := range b.allEffects {
		dst = wire.AppendVarint(dst, int64(e.StaleAt))
		if e.StaleAt != 0 {
			end = len(dst)
		}
	}
	return dst[:end]
}

// decodeFeedBatch decodes a batch. Its messages share their memory with encoded.
func decodeFeedBatch(encoded []byte) (b feedBatch, _ error) {
	in := wire.NewReader(encoded)
	r := &in
	b.clock.Ahead = model.Instant(r.Varint())
	b.clock.Offset = model.Instant(r.Varint())
	b.now = model.Instant(r.Varint())
	b.effects = decodeEach(r, minEffectBytes, decodeEffect)
	b.messages = make([][]byte, len(b.effects))
	for i := range b.messages {
		b.messages[i] = r.Fixed(int(int32(r.Uint32())))
	}
	b.views = decodeEach(r, 7, func(r *wire.Reader) queueView {
		return queueView{
			consumer: model.ConsumerID(r.Uvarint()), deliverable: int(r.Uvarint()), unacked: int(r.Uvarint()), peers: int(r.Uvarint()),
			rateOpens: model.Instant(r.Uvarint()), grouped: r.Bool(), peerHasRoom: r.Bool(),
		}
	})
	b.first = r.Bool()
	b.queues = decodeEach(r, 1, decodeNumber[model.QueueID])
	b.states = decodeEach(r, 4, func(r *wire.Reader) consumerState {
		return consumerState{
			model.ConsumerID(r.Uvarint()), r.Uvarint(),
			decodeEach(r, minEffectBytes, decodeEffect), decodeEach(r, 1, decodeNumber[uint64]),
		}
	})
	for e := range b.allEffects {
		if r.Len() == 0 {
			break
		}
		e.StaleAt = model.Instant(r.Varint())
	}
	return b, r.Err()
}
