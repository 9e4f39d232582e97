package ledger

import "github.com/boursemq/bourse/internal/model"

// Consumer is a consumer of one queue.
type Consumer struct {
	id          model.ConsumerID
	prefetch    int32        // the limit of unacked messages; 0: it gets messages only by Take
	window      int32        // a higher limit for messages that may wait, see SetLookahead; 0: none
	outstanding int32        // its unacked messages
	bytes       int64        // their total size
	lastTag     uint64       // tags count from 1, and are never reused
	lastServed  uint64       // ConsumerSet.deliveries at its last delivery
	oldest      model.SlotID // ends of the list of its unacked deliveries
	newest      model.SlotID
	priority    int32  // the highest is served first
	pull        bool   // it was attached without a prefetch, for Get
	exclusive   bool   // no other consumer may attach until this one is cancelled
	cancelled   bool   // it only keeps its unacked messages, see Cancel
	standby     bool   // another consumer is the active one, see singleActive
	index       int    // in ConsumerSet.eligible; -1: it is not there
	position    uint64 // rises in the order of attachment; not part of the state
	requeue     requeueState
	lease       *clientLease // nil unless it outlives its server
	failures    consumerFailures
	Name        string        // in the attempts of jobs; may be ""
	ackedAt     model.Instant // of its latest success; not part of the state
}

// ID returns the id by which commands name c.
func (c *Consumer) ID() model.ConsumerID { return c.id }

// Prefetch returns how many messages c can work on at once.
func (c *Consumer) Prefetch() int32 { return c.prefetch }

// Window returns the limit for messages that may wait for a handler, or 0.
func (c *Consumer) Window() int32 { return c.window }

// Unacked returns the number of deliveries that c has.
func (c *Consumer) Unacked() int32 { return c.outstanding }

// Bytes returns the total size of those deliveries.
func (c *Consumer) Bytes() int64 { return c.bytes }

// LastTag returns the highest tag that c was given.
func (c *Consumer) LastTag() uint64 { return c.lastTag }

// Oldest returns the slot of the delivery with the lowest tag, or NoSlot.
func (c *Consumer) Oldest() model.SlotID { return c.oldest }

// Pulls reports whether c was attached for Get.
func (c *Consumer) Pulls() bool { return c.pull }

// Receives reports whether c is a subscription as users see it: it is neither for Get nor cancelled.
func (c *Consumer) Receives() bool { return !c.pull && !c.cancelled }

// setPrefetch gives c a prefetch and no window. The caller must call ConsumerSet.Fix.
func (c *Consumer) setPrefetch(n int32) {
	c.prefetch = n
	c.window = 0
}

// limit returns how many unacked messages c may have.
func (c *Consumer) limit() int32 { return max(c.prefetch, c.window) }

// Busy reports whether a further message would have to wait for a handler of c.
func (c *Consumer) Busy() bool { return c.outstanding >= c.prefetch }

func (c *Consumer) hasRoom() bool {
	return c.outstanding < c.limit() && !c.standby && c.requeue.why == RequeueNone && c.failures.restUntil == 0
}
