package model

import "time"

// ClientKey identifies a consumer of a client of package remote across servers. It is a hash, and does not reveal the secret with which
// that consumer can be claimed.
type ClientKey [16]byte

// ClientLease makes a queue keep a consumer and its deliveries for Length after its server has gone.
type ClientLease struct {
	Key    ClientKey
	Length time.Duration // 0: the consumer has no lease

	// AutoExtend says that the client extends its deliveries by itself, see MinAckDeadline.
	AutoExtend bool
}

// MinAckDeadline returns the shortest ack deadline of the consumer's deliveries. A client cannot extend them while it looks for a server,
// and a queue does not know when that is. The client extends a deadline before half of it has passed, so the rest covers the three quarters
// of the lease for which the client keeps its handlers.
func (l ClientLease) MinAckDeadline() time.Duration {
	if !l.AutoExtend {
		return 0
	}
	return l.Length * 3 / 2
}

// The limits of a claim.
const (
	MaxClientLease = 2 * time.Hour // the lease of a server, and that of a server which relays to it
	MaxClaimedTags = 1 << 20
	MaxClaimedTag  = 1 << 62 // far from an overflow
)

// TagState is what has become of a delivery that a client names in a claim. The values are part of the data format and of the protocol.
type TagState byte

// The values of TagState.
const (
	TagHeld      TagState = iota // it is still unacked
	TagSettled                   // the client's own settlement has ended it
	TagTimedOut                  // it missed its ack deadline
	TagCancelled                 // its message was cancelled
	TagAborted                   // its message was aborted
	TagUndone                    // the log has lost it in a power cut
	TagUnknown                   // it has ended, and the queue no longer knows how
)
