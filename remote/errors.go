package remote

import "github.com/boursemq/bourse/remote/internal/protocol"

// The errors that a broker in another process adds to those of package bourse. Test for them with errors.Is.
var (
	// ErrDisconnected means that the context of a call ended while there was no connection to a server, in which case the error matches
	// ctx.Err() too, or that a handler, or a subscription whose end is a fence, has lost its session. The text says why. A call that may
	// have taken effect also matches bourse.ErrUnknownOutcome.
	ErrDisconnected = protocol.ErrDisconnected
	// ErrDenied means that the client and the server do not accept each other's credentials, or that ServerOptions.Authorize has refused.
	ErrDenied = protocol.ErrDenied
	// ErrOtherBroker means that a subscription, a delivery, a locator or a call belongs to data that the server no longer has: its broker
	// was restored, emptied or replaced. Broker.Health says when. A call that may have taken effect on the earlier data also matches
	// bourse.ErrUnknownOutcome.
	//
	// A client also notices that the directory of a single process was replaced by an earlier copy, if that copy lacks something that was
	// durable at the client's last renewal. It does not notice copies of a whole cluster.
	ErrOtherBroker = protocol.ErrOtherBroker
	// ErrUnsupported means that one side is too old for the other, or lacks a call or an option. The text says which side to upgrade.
	ErrUnsupported = protocol.ErrUnsupported
)
