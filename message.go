package bourse

import (
	"time"
	"unsafe"

	"github.com/boursemq/bourse/internal/machine"
)

// Message is what a publisher sends and what a consumer receives.
//
// The Message of a Delivery, and one that Browse or Find returned, can be published again as it is:
//
//   - Its Exchange and RoutingKey are those that its publisher gave, or for a dead letter those that brought it to
//     this queue. Use Enqueue to send it to another queue.
//   - It keeps its ID, so a queue with a Dedup may treat it as a duplicate.
//   - Its TTL starts anew, and a DeliverAt that has passed is no delay.
//   - Transient is set if it was in memory only, and the new message will be, too.
//   - Mandatory is not set. The counts and the Deaths of the first message are not carried over.
type Message struct {
	// Exchange to publish to. The default exchange, "", routes to the queue that RoutingKey names.
	Exchange   string
	RoutingKey string // at most MaxNameBytes
	// Mandatory makes an unroutable message an error, ErrUnroutable. Without it such a message is confirmed, dropped
	// and counted in Stats.Unroutable. Two cases need no Mandatory, and return ErrNotFound if the queue does not exist:
	// Broker.Enqueue, and a job of a Kind that is published to the default exchange. If such a job is Mandatory, the error
	// of publishing it matches both.
	Mandatory bool
	// ID identifies the message. It never changes, also over redelivery and dead-lettering, so consumers, and queues
	// with a Dedup, can recognise a duplicate. The broker generates one if it is empty.
	ID       string
	Priority uint8 // see Queue.Priorities
	// Transient keeps the message in memory, also in a durable queue: it is not written to the log, so it costs no sync
	// and is confirmed at once. It is lost when the broker is closed or crashes, or when another node becomes the
	// leader of its queue. If it dies it is stored durably where dead letters go.
	//
	// Consumers get transient and durable messages of a queue from one order: the higher level first, then what arrived
	// first. Options.MaxBodyBytes limits one transient message, and Options.MemoryLimit all of them together.
	//
	// The message is stored durably all the same if a feature needs all messages of the queue in one place. That is so
	// if the message has a GroupID, if the queue has MaxMessages, MaxBytes, Dedup, Inbox, Status, Fairness, Rate, Expires,
	// Shards or SingleActiveConsumer, and with PublishAtomic.
	//
	// In a delivery, and in Browsed, Transient says that the message is in memory only.
	Transient bool
	// GroupID is a key, such as a customer or a document, whose messages must not be processed at the same time. It has
	// at most MaxNameBytes; "" is no group.
	//
	// In each queue at most one message of a group is unacked (see Queue.GroupConcurrency). A group's messages are
	// delivered in the order of their arrival, whatever their priorities. A message that failed, or was released for
	// later, holds its group back until its pause is over. Once it is acked or dead the next one may go. Other groups,
	// and messages without a group, are not held back. A message with a Delay takes its place when it becomes ready,
	// and holds nothing back before that. A message that replaces another one (see Dedup) keeps the group of the first.
	//
	// Groups take turns, so that many messages of one group do not delay the others. A group waits at the priority
	// level of its first message. The next delivery is from the highest level at which anything waits, and there from
	// the group that was served longest ago. All messages without a group take turns as if they were one group. A
	// message that dies keeps its group.
	GroupID string
	// TTL is how long the message may wait in a queue, at most MaxDelay. It is counted from the arrival in that queue
	// or, for a delayed message, from when it became ready. After that the message is dead, with ReasonExpired. 0 means
	// no limit. NoWait means that the message is dead unless a consumer has room for it when it arrives.
	//
	// If Queue.TTL is set as well the shorter one counts. An unacked message does not expire; if it comes back after
	// its time is over, it expires then.
	TTL time.Duration
	// Timeout is how long a Handler of Work may run on this message before its ctx ends, at most MaxAckDeadline. It counts
	// instead of WorkOptions.Timeout, and the delivery is extended if Queue.AckDeadline is shorter. 0: it has none of its
	// own. It is stored as the header "bourse.timeout", and counts against the limits of headers.
	Timeout time.Duration
	// Delay holds the message back: it is in its queues at once, but becomes ready only after this time, at most
	// MaxDelay. Until then it counts against no prefetch, deadline or TTL. In a delivery this field is 0, and DeliverAt
	// has the time.
	Delay time.Duration
	// DeliverAt holds the message back until a time of day. A time in the past is no delay. If both are set Delay
	// counts, because a message that was delivered still has its old DeliverAt.
	DeliverAt time.Time
	Headers   map[string]any // values: string, bool, integers, floats, time.Time, []byte
	Timestamp time.Time      // set by the publisher, and not interpreted; in the years 1678 to 2261
	// Body is the payload. The broker does not change Body or Headers, and does not keep them after Publish has
	// returned or the Confirm is done.
	Body []byte
}

// plainMessages returns ms as the backend takes them, without a copy. The conversion compiles only if both types have the same fields.
func plainMessages(ms []Message) []machine.Message {
	return unsafe.Slice((*machine.Message)(unsafe.SliceData(ms)), len(ms))
}

// NoWait is a value for Message.TTL and Queue.TTL: a message is delivered when it arrives, to a consumer that has room
// then, or it expires. As Options.ScheduleWait it lets schedules run as soon as the broker is open.
const NoWait time.Duration = -1
