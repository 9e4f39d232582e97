package protocol

import (
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
)

// Version is the version of the protocol. It rises only for a change that features cannot negotiate.
const Version = 1

// The kinds of frames that a client sends. A request is a publish or a call. Requests get ascending ids, and each gets one answer.
const (
	FrameHello   = 1 // Hello
	FramePing    = 2 // a varint for Pong.Sent
	FramePublish = 3 // see AppendPublish
	FrameCall    = 4 // request id, name, arguments
	FrameCancel  = 5 // request id, and whether the caller's deadline has passed
	FrameCommand = 6 // see Command
	FrameBye     = 7 // empty if the client is closing; one byte, true, if it moves and will claim its consumers
)

// The kinds of frames that a server sends.
const (
	FrameWelcome  = 65 // Welcome
	FramePong     = 66 // Pong
	FrameConfirms = 67 // the request ids of stored publishes
	FrameAnswer   = 68 // request id, error, and for a call the result; for a publish, a model.Acceptance
	FrameDelivery = 69 // see AppendDelivery
	FrameEvent    = 70 // see Event
	FrameState    = 71 // see State
	FrameSettings = 72 // consumer, model.QueueDef
	FrameEnded    = 73 // consumer, error
	FrameEnd      = 74 // End
	FrameExtended = 80 // see Extended
)

// These are the limits of a session. A server ends the session of a client that exceeds them.
const (
	MaxHelloBytes   = 4 << 10
	MaxWelcomeBytes = 64 << 10
	MaxAnswerBytes  = 512 << 20
	MaxConsumers    = 1 << 16 // including the unsettled deliveries of Get

	MaxPublishes = 16384 // unanswered
	MaxCalls     = 256   // unanswered, without transactions, which count as publishes
	MaxWatches   = 16384 // unanswered; counted apart from calls, which they would otherwise block for as long as jobs run
	// MaxRequestBytes applies to publishes, calls and watches separately. A request of any size is admitted while the unanswered bytes are
	// below this limit.
	MaxRequestBytes = 32 << 20

	// ConsumerWindow is how many bytes of deliveries a server sends ahead of what a consumer has taken, whatever its prefetch.
	ConsumerWindow = 4 << 20
)

// MaxFrameBytes returns the size of the largest frame that a server reads, given its limit on message bodies.
func MaxFrameBytes(maxBodyBytes int) int { return maxBodyBytes + 32<<20 }

// Budget counts the unanswered requests of one kind.
type Budget struct{ Count, Bytes int }

// Admits reports whether another request may be sent.
func (b *Budget) Admits(limit int) bool { return b.Count < limit && b.Bytes < MaxRequestBytes }

// Add counts a request of that size.
func (b *Budget) Add(bytes int) {
	b.Count = b.Count + 1
	b.Bytes = b.Bytes + bytes
}

// Remove undoes Add.
func (b *Budget) Remove(bytes int) {
	b.Count = b.Count - 1
	b.Bytes = b.Bytes - bytes
}

// Hello opens a connection.
type Hello struct {
	Version, OldestVersion int
	Features               []string

	Name string // the subject of the token, which includes its expiry; see package auth
	Key  []byte

	Program, Host string
	PID           int

	Resume   string // the Welcome.Session to continue; if the server does not have it, a new session begins
	Received uint64 // with Resume, see link.Link.Received
	Replaces string // a session that the client has given up, so the server need not wait for its lease

	NeedsReady bool // refuse a new session unless the broker is ready, because the client knows other servers
	// Near names a queue. A server whose node does not store it refuses a new session with Welcome.Elsewhere. With NeedsLeader, so does one
	// whose node is not known to lead it.
	Near        string
	NeedsLeader bool

	// Attempt rises with each hello of a client. One that the client has given up may arrive late, and must not resume the session.
	Attempt uint64
}

// Welcome answers a Hello.
type Welcome struct {
	Refusal   error // the connection ends; trying again soon is pointless if it matches ErrDenied or ErrUnsupported
	Elsewhere bool  // the server is ready, and refuses only because of Hello.Near

	Version  int
	Features []string // see ServerFeatures

	Session  string // the session's ID, which must be kept secret
	Received uint64
	Lease    time.Duration
	// Resumable is false on a Unix socket, where a connection ends only when a process does. The session then ends at once.
	Resumable bool

	MaxBodyBytes int
	Now          model.Instant
	Health       backend.Health
	Token        TokenState
	Identity     backend.Identity
	Relays       bool // the client may set Attaching.Lease
}

// TokenState is what a server says about a token that it has accepted.
type TokenState struct {
	ValidFor       time.Duration // by the server's clock, with which the client's need not agree; 0: the token does not expire
	PreviousSecret bool
}

// Pong answers a ping. The session lasts for at least a lease from when the ping was sent.
type Pong struct {
	Sent   time.Duration
	Now    model.Instant
	Health backend.Health
	Run    backend.Run // of Welcome.Identity, as it is now
}

// End is the last frame of a session.
type End struct {
	Reason    string
	Violation bool   // the client is at fault, so it must not resend its requests
	Accepted  uint64 // the server has ignored the requests with a higher id
	Keeps     bool   // the queues keep the consumers that have a lease, so the client can claim them
}
