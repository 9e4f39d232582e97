package proxy

import (
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// A proxy has one tunnel to each host, which all groups share. A frame of the tunnel holds any number of messages, each with these fields:
//
//	length of the rest, 4; verb, 1; group, varint; number, varint; payload
//
// The number identifies a session or a query. A later release may add verbs, which an earlier one ignores.
const (
	// From the proxy.
	verbOpen    = 1 // replaces the session. Payload: session, stream, last sequence answered, commands seen, incarnation
	verbClose   = 2
	verbBatch   = 3 // a Raft entry to propose
	verbAsk     = 4 // commands seen, and a query for the machine
	verbCatchUp = 5 // a query that is answered after a read index
	verbForget  = 6 // cancels a query
	verbCommand = 7 // for local queues; the number is a stream. Payload: last sequence settled, sequence, wants a reply, perhaps a command

	// From the host.
	verbUpdate   = 11 // see serverSession.appendUpdate
	verbAnswer   = 12 // commands applied, and the answer of the machine
	verbEnded    = 13 // the session is over: the node is no host, or its state was replaced
	verbNoAnswer = 14 // the node is no host
	verbApplied  = 15 // replies to verbCommand. Payload: last sequence applied, memory is full; sequence, code and data of some answers

	outboxBytes = 8 << 20 // a host waits while its outbox holds this much
)

// message is one message of a connection. The receiver may keep payload.
type message struct {
	verb            byte
	groupID, number uint64
	payload         []byte
}

// eachMessage decodes the body of a tunnel's frame, and calls f with each message.
func eachMessage(body []byte, f func(message) error) error {
	for all := wire.NewReader(body); all.Len() > 0; {
		size := all.Uint32()
		if all.Err() != nil || uint64(size) > uint64(all.Len()) {
			return transport.ErrBadFrame
		}
		one := wire.NewReader(all.Fixed(int(size)))
		m := message{verb: one.Byte(), groupID: one.Uvarint(), number: one.Uvarint()}
		if one.Err() != nil {
			return transport.ErrBadFrame
		}
		m.payload = one.Rest()
		if f(m) != nil {
			return transport.ErrBadFrame
		}
	}
	return nil
}
