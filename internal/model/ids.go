package model

import (
	"crypto/sha256"
	"encoding/binary"
	"strconv"

	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// QueueID is one incarnation of a queue, see route.QueueID.
type QueueID = route.QueueID

// ParkingID is the id of ParkingQueue in every topology.
const ParkingID QueueID = 1

// ParkingQueue is the queue for messages that were rejected, or failed too often, and that no other queue took. It always exists, is
// durable, and can be consumed like any other. It cannot be declared, bound or deleted.
const ParkingQueue = "bourse.parked"

// AppendTargets appends the queues of a message: count, then ids. In an enqueue they follow the header, and the message follows them.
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

// ScheduleID is one incarnation of a schedule: each declaration and each update gives it a new id. Ids are from the same numbers as
// QueueID.
type ScheduleID uint64

// SessionID names one life of one Broker. A declaration, and what removes one, carries the session that proposes it, since several nodes
// may propose to one log. In a cluster it is the session of the node. 0 is no session.
type SessionID uint64

// ConsumerID names a consumer: the session that attached it in the upper 32 bits, its number in that session in the lower. The broker
// chooses the ids, and the machine only compares them.
type ConsumerID uint64

// NodeSessionBit is set in the numbers of the sessions of nodes, and not in those that an open begins.
const NodeSessionBit = 1 << 31

// Session returns the session that attached the consumer.
func (c ConsumerID) Session() uint32 { return uint32(c >> 32) }

// String returns session and number, with a dot between them.
func (c ConsumerID) String() string {
	return strconv.FormatUint(uint64(c.Session()), 10) + "." + strconv.FormatUint(uint64(uint32(c)), 10)
}

// OfNode reports whether the consumer belongs to the session of a node.
func (c ConsumerID) OfNode() bool { return c.Session()&NodeSessionBit != 0 }

// SlotID is an index in the ledger. A consumer sends it back with its ack, nack or reject, so that finding the delivery needs no search.
// The tag tells whether the slot still holds the same delivery.
type SlotID = int32

const NoSlot SlotID = -1

// IDKey stands for a message id: the first 128 bits of its SHA-256. Publishers choose ids, so it must be hard to find two with the same
// key.
type IDKey struct{ High, Low uint64 }

// KeyOf returns the key of a message id.
func KeyOf(id []byte) IDKey {
	sum := sha256.Sum256(id)
	return IDKey{binary.BigEndian.Uint64(sum[:]), binary.BigEndian.Uint64(sum[8:])}
}

func (k IDKey) AppendTo(dst []byte) []byte {
	return wire.AppendUint64(wire.AppendUint64(dst, k.High), k.Low)
}

func DecodeIDKey(r *wire.Reader) IDKey { return IDKey{r.Uint64(), r.Uint64()} }

func HashName(name string) uint64 {
	sum := sha256.Sum256([]byte(name))
	return binary.LittleEndian.Uint64(sum[:])
}
