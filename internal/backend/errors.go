package backend

import (
	"errors"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/errtext"
)

// The errors of the API that package engine does not define. Package bourse documents them.
var (
	ErrNotWaiting      = errors.New("bourse: message is not waiting")
	ErrUnroutable      = errors.New("bourse: unroutable")
	ErrEmpty           = errors.New("bourse: queue is empty")
	ErrHeldBack        = errors.New("bourse: queue holds its messages back")
	ErrQueueFull       = errors.New("bourse: queue full")
	ErrMemoryFull      = errors.New("bourse: memory full")
	ErrUnknownDelivery = errors.New("bourse: unknown delivery")
	ErrStaleDelivery   = errors.New("bourse: stale delivery")
	ErrAborted         = errors.New("bourse: aborted")
	ErrUnknownKind     = errors.New("bourse: unknown kind")
	ErrAutoAck         = errors.New("bourse: subscription acks automatically")
	ErrNotAtomic       = errors.New("bourse: queues are not in one log")
)

var (
	// ErrUnreadable is an engine.ErrStorage that concerns one message; the log continues to work.
	ErrUnreadable = errtext.Errorf("%w: unreadable", engine.ErrStorage)
	// ErrCutOff ends the consumers of a node whose session has ended.
	ErrCutOff = errtext.Errorf("%w: this node was out of touch with the others for too long, so its messages went back", engine.ErrNoQuorum)
)
