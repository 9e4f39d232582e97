package backend

import (
	"context"
	"strconv"
	"strings"

	"github.com/boursemq/bourse/internal/model"
)

// Querier reads queues and changes no message. A queue is named as its users know it, so a name may stand for several shards.
type Querier interface {
	// Browse appends the next page of a queue to page. It keeps no state: the caller passes the cursor to the next call until that is
	// Done. A page may be empty before the end.
	Browse(ctx context.Context, r BrowseRequest, page []Browsed) ([]Browsed, Cursor, error)
	// Peek returns one message as it is now.
	Peek(ctx context.Context, l Locator) (Browsed, error)
	// Mark returns the current end of a queue.
	Mark(ctx context.Context, queue string) (Mark, error)
	// Arrivals is bourse.Broker.Arrivals. The caller has checked limit.
	Arrivals(ctx context.Context, queue, after string, limit int) (Arrivals, error)
	// Track returns the status of a message id without reading the message. With durable it waits until a final state is on stable storage.
	Track(ctx context.Context, queue, id string, durable bool) (Tracked, error)

	// Stats returns the state of the broker and of all its queues. Like QueueStats and Activity it needs no quorum.
	Stats(ctx context.Context) (Stats, error)
	// QueueStats returns the state of one queue, or ErrNotFound if this node does not know it.
	QueueStats(ctx context.Context, queue string) (QueueStats, error)
	// CurrentStats is QueueStats after all that was confirmed, or proposed through this backend, before the call.
	CurrentStats(ctx context.Context, queue string) (QueueStats, error)
	// Activity returns the counters of the broker, and of those of the named queues that exist.
	Activity(ctx context.Context, queues []string) (Activity, error)
	// Consumers returns the consumers of a queue, shard after shard. With ErrNoQuorum, they are those of the shards that have answered.
	// It waits for a quorum, unless ctx is a LocalView and the queue is in this process.
	Consumers(ctx context.Context, queue string) ([]model.ConsumerStats, error)
	// Health never waits.
	Health() Health

	// Briefly limits ctx to the few seconds for which a caller without a deadline of its own waits for a server. A backend without a server
	// returns ctx.
	Briefly(ctx context.Context) (context.Context, context.CancelFunc)
}

// Locator names a message.
type Locator struct {
	Queue    string
	QueueID  model.QueueID  // if not 0, the queue or its shard must have this id
	Position model.Position // where the message was seen, or only its Seq
	Origin   uint64         // a client of package remote marks the broker where it was seen, and sends no server this field
}

// Browsed is a message as it was seen in a queue.
type Browsed struct {
	model.Item // Position.State is 0 for a message of Arrivals that has left the queue
	QueueID    model.QueueID
	Offset     model.Instant // converts the instants of Item to wall-clock time
	Message    model.Message
	Deaths     []model.Death
	Err        error  // matches ErrUnreadable; Message and Deaths are then empty
	Origin     uint64 // see Locator.Origin
}

// PageBytes limits a page of Browse, with its journals: the message that reaches it is the last. A page also has at most
// model.BrowsePage messages.
const PageBytes = 256 << 10

// MaxArrivals is bourse.MaxArrivals.
const MaxArrivals = 256

// BrowseRequest asks for a page of a queue.
type BrowseRequest struct {
	Queue  string
	States uint8 // a bit for each model.State
	Since  Mark  // leaves out the messages that it covers
	Limit  int   // of this page; 0: none
	Wanted Wanted
	Cursor Cursor
}

// Cursor is the progress of a Browse. The first one has only After, and QueueID if After is the position of a message.
type Cursor struct {
	QueueID model.QueueID
	After   model.Position
	End     uint64 // seq of the first message that arrived after the Browse began; 0 in the first cursor
	Done    bool
	Origin  uint64 // see Locator.Origin
}

// TransientSeq separates sequence numbers: those in the overlay of a durable queue are higher, and all others are lower.
const TransientSeq = 1 << 62

// Mark is the source of bourse.Mark. For a sharded queue, Shards is the ID of the first shard and then the last sequence number of each
// shard, joined by dots.
type Mark struct {
	Seq, TransientSeq uint64
	Shards            string
}

// Last returns the highest sequence number that m covers in a queue, or in its overlay if seq is from there. The mark of another sharded
// queue covers none.
func (m Mark) Last(queue model.QueueID, seq uint64) uint64 {
	switch {
	case m.Shards == "" && seq > TransientSeq:
		return m.TransientSeq
	case m.Shards == "":
		return m.Seq
	case seq > TransientSeq:
		return 0
	}
	first, rest, _ := strings.Cut(m.Shards, ".")
	id, _ := strconv.ParseUint(first, 10, 64)
	for text := range strings.SplitSeq(rest, ".") {
		if last, err := strconv.ParseUint(text, 10, 63); model.QueueID(id) == queue && err == nil {
			return last
		}
		id++
	}
	return 0
}

// Arrivals is bourse.Arrivals.
type Arrivals struct {
	Messages []Browsed
	Missed   uint64
	Next     string
}

// Tracked is what a queue knew of a message id at one moment.
type Tracked struct {
	model.Status
	QueueID  model.QueueID
	Offset   model.Instant // converts the instants of Status to wall-clock time
	Tracks   bool          // the queue has Queue.Status
	KnowsAll bool          // it knows each of its messages by id
	Found    bool
	Origin   uint64 // see Locator.Origin
}
