package machine

import (
	"encoding/binary"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// AppendAcks appends a command that acks the deliveries in list: queue, consumer, two bytes for the length of the list, the list, and zeros
// up to room bytes. The padding makes the length of the command independent of the list.
func AppendAcks(dst []byte, at model.Instant, queue model.QueueID, consumer model.ConsumerID, list []byte, room int) []byte {
	dst = model.AppendHeader(dst, model.CmdAcks, at)
	dst = wire.AppendUvarint(dst, uint64(queue))
	dst = wire.AppendUvarint(dst, uint64(consumer))
	dst = binary.LittleEndian.AppendUint16(dst, uint16(len(list)))
	dst = append(dst, list...)
	return append(dst, zeros[:room-len(list)]...)
}

// MaxAckListBytes is the highest value for the room of AppendAcks.
const MaxAckListBytes = 1 << 10

var zeros [MaxAckListBytes]byte // the padding of AppendAcks

// AppendAck appends one ack to a list for AppendAcks: the difference between its tag and the previous tag, and its slot.
func AppendAck(dst []byte, tag, before uint64, slot model.SlotID) []byte {
	return wire.AppendUvarint(wire.AppendVarint(dst, int64(tag-before)), uint64(uint32(slot)))
}

// AckList is the decoded form of AppendAcks.
type AckList struct {
	queue    model.QueueID
	consumer model.ConsumerID
	List     []byte // as AppendAck wrote it
}

func decodeAcks(r *wire.Reader) (l AckList) {
	l.queue = model.QueueID(r.Uvarint())
	l.consumer = model.ConsumerID(r.Uvarint())
	rest := r.Rest()
	if len(rest) < 2 {
		r.Fail()
		return l
	}
	n := int(binary.LittleEndian.Uint16(rest))
	rest = rest[2:]
	if n > len(rest) {
		r.Fail()
		return l
	}
	for _, b := range rest[n:] {
		if b != 0 {
			r.Fail()
		}
	}
	list := wire.NewReader(rest[:n])
	for list.Len() > 0 {
		list.Varint()
		if list.Uvarint() > 1<<31-1 {
			list.Fail()
		}
	}
	if list.Err() != nil {
		r.Fail()
	}
	l.List = rest[:n]
	return l
}

// All calls yield with each ack. List must be valid, as it is after decoding.
func (l AckList) All(yield func(tag uint64, slot model.SlotID) bool) {
	tag := uint64(0)
	for rest := l.List; len(rest) > 0; {
		further, n := binary.Varint(rest)
		slot, k := binary.Uvarint(rest[n:])
		tag += uint64(further)
		rest = rest[n+k:]
		if !yield(tag, model.SlotID(slot)) {
			return
		}
	}
}
