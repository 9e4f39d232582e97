package model

import (
	"crypto/sha256"
	"encoding/binary"
	"strconv"

	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// QueueID identifies one incarnation of a queue, see route.QueueID.
type QueueID = route.QueueID

// ParkingID is the id of ParkingQueue in every topology.
const ParkingID QueueID = 1

// ParkingQueue is the queue for dead letters that no other queue has taken: messages that were rejected or failed too often. It always
// exists, is durable, and can be consumed like any other. It cannot be declared, bound or deleted; see Settings.ValidateUpdate.
const ParkingQueue = "bourse.parked"

// AppendTargets appends the queues of a message: their count, then their ids. In a CmdEnqueue they come between the header and the message.
func AppendTargets(dst []byte, targets []QueueID) []byte {
	dst = wire.AppendUvarint(dst, uint64(len(targets)))
	for _, id := range targets {
		dst = wire.AppendUvarint(dst, uint64(id))
	}
	return dst
}

// DecodeTargets reads what AppendTargets wrote.
func DecodeTargets(r *wire.Reader) (ids []QueueID) {
	for range r.Count(1) {
		ids = append(ids, QueueID(r.Uvarint()))
	}
	return ids
}

// ScheduleID identifies one version of a schedule: each declaration and each update gives it a new id. It comes from the same counter as
// QueueID.
type ScheduleID uint64

// SessionID identifies one run of one Broker, from open to close. In a cluster it is the session of the node. Commands that declare or
// remove carry the session that proposes them, because several nodes may propose to one log. 0 is no session.
type SessionID uint64

// ConsumerID identifies a consumer. The upper 32 bits are the session that attached it, and the lower 32 bits are its number in that
// session, with AMQPConsumerBit. The broker chooses the ids.
type ConsumerID uint64

// AMQPConsumerBit is set in the id of a consumer that serves an AMQP client. It is no field of the command that attaches the consumer,
// because the consumers of a cluster attach during its upgrade, before all nodes could read a new field.
const AMQPConsumerBit ConsumerID = 1 << 31

// OfAMQP reports whether the consumer serves an AMQP client.
func (c ConsumerID) OfAMQP() bool { return c&AMQPConsumerBit != 0 }

// NodeSessionBit is set in the sessions of nodes, and not in the sessions that a CmdOpen starts.
const NodeSessionBit = 1 << 31

// Session returns the session that attached the consumer.
func (c ConsumerID) Session() uint32 { return uint32(c >> 32) }

// String returns session and number, with a dot between them.
func (c ConsumerID) String() string {
	return strconv.FormatUint(uint64(c.Session()), 10) + "." + strconv.FormatUint(uint64(uint32(c&^AMQPConsumerBit)), 10)
}

// OfNode reports whether the consumer belongs to the session of a node.
func (c ConsumerID) OfNode() bool { return c.Session()&NodeSessionBit != 0 }

// SlotID is an index into the unacked deliveries of a queue. A consumer sends it back with its ack, nack or reject, so that finding the
// delivery needs no search. The tag tells whether the slot still holds the same delivery.
type SlotID = int32

// NoSlot stands for no slot.
const NoSlot SlotID = -1

// IDKey stands for a message id: the first 128 bits of its SHA-256. The hash is cryptographic because publishers choose the ids, and must
// not be able to make two collide.
type IDKey struct{ High, Low uint64 }

// KeyOf returns the key of a message id.
func KeyOf(id []byte) IDKey {
	sum := sha256.Sum256(id)
	return IDKey{binary.BigEndian.Uint64(sum[:]), binary.BigEndian.Uint64(sum[8:])}
}

// AppendTo appends the 16 bytes of k.
func (k IDKey) AppendTo(dst []byte) []byte {
	return wire.AppendUint64(wire.AppendUint64(dst, k.High), k.Low)
}

// DecodeIDKey reads what IDKey.AppendTo wrote.
func DecodeIDKey(r *wire.Reader) IDKey { return IDKey{r.Uint64(), r.Uint64()} }

// HashName returns the first 64 bits of the SHA-256 of a name. Such hashes are stored, so this is part of the format.
func HashName(name string) uint64 {
	sum := sha256.Sum256([]byte(name))
	return binary.LittleEndian.Uint64(sum[:])
}
