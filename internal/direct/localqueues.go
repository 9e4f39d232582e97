package direct

import (
	"context"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
)

// Link carries commands between the nodes and the logs of local queues, outside Raft. A local queue is an exclusive queue that lives in
// the memory of its node, the owner. The methods may be called concurrently.
type Link interface {
	// Serve lets other nodes use a log of this node, until stop is called.
	Serve(number uint64, s Served) (stop func())

	// Open returns the way to a log that another node serves. Commands take effect at most once, and in order. If a
	// confirmed message does not, its queues end.
	//
	// Propose calls optional methods of a proposal. If Confirmed() is true, the publisher does not wait for Done, and Propose does not
	// wait for an absent owner. Nor does it if Yields() is true: that publisher has checked AwaitRoom. Park() is called, before Done, when
	// a publish has to wait for its owner. It must not block.
	Open(node, number uint64, owner Owner) Log
}

// Served is the log of this node's local queues.
type Served struct {
	Log     logapi.Log // calls Done inside Propose
	Machine logapi.Sharer
	Defers  func(cmd []byte) bool // the command must be offered again later; does not block
}

// Log is the log of another node's local queues.
type Log interface {
	logapi.Asker
	// Stalled reports whether the owner is absent, or has taken no command for a while.
	Stalled() bool
	// AwaitRoom waits until the commands for the owner are within their budget. Its error matches ErrQueueFull.
	AwaitRoom(context.Context) error
	// Flush refuses further proposals, and waits for the accepted ones as Close does. The metadata group must still be open.
	Flush()
}

// Owner is what a broker knows and does about the owner of a Log.
type Owner interface {
	// Ended reports whether the owner's session has ended, and with it all its local queues.
	Ended() bool
	// Targets returns the queues in the command of a publish, as far as they are not deleted. It does not block.
	Targets(cmd []byte) []model.QueueID
	// Refusing returns the queues that have refused a message for good, according to the answer. It does not block.
	Refusing(logapi.Answer) []model.QueueID
	// Gone returns the answer to a command whose queues have ended.
	Gone() logapi.Answer
	// End deletes queues that have missed messages.
	End(context.Context, []model.QueueID) error

	// HasLease reports whether this node has its lease. If not, it may be the one that is cut off.
	HasLease() bool
	// Crowded reports whether this node's publishes in flight take a good part of their limit. It does not block.
	Crowded() bool
	// Budget is how many bytes of commands may wait for the owner. It does not block.
	Budget() int64
	// AddMemory records a change of the bytes that do. It does not block.
	AddMemory(change int64)
}
