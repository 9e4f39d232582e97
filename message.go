package bourse

import (
	"context"
	"encoding/base64"
	"encoding/binary"
	"strconv"
	"strings"
	"time"
	"unsafe"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
)

// Message is what a publisher sends and a consumer receives.
//
// A Message from a Delivery, Browse or Job can be published again unchanged:
//
//   - Exchange and RoutingKey are those of the original publish, or of the dead-lettering. Use Enqueue to send it to another queue.
//   - It keeps its ID, so a queue with Dedup may treat it as a duplicate. To send the job of a unique Kind to a queue without Dedup,
//     use AckAndPublish or clear its ID.
//   - Its TTL restarts, and a DeliverAt in the past causes no delay.
//   - It stays Transient if it was held in memory only.
//   - Mandatory is not set, and the delivery counters and Deaths are not carried over. A Delivery has no MoreKeys.
type Message struct {
	// Exchange is the exchange to publish to. The default exchange, "", routes to the queue that RoutingKey names. If no queue gets the
	// message there, publishing fails with ErrNotFound, except for a Transient message that is not the job of a Kind, such as a reply.
	Exchange   string
	RoutingKey string // at most MaxNameBytes
	// Mandatory makes publishing an unroutable message fail with ErrUnroutable. Otherwise the message is confirmed, dropped and counted in
	// Stats.Unroutable. Where publishing fails with ErrNotFound anyway, the error matches both.
	Mandatory bool
	// ID identifies the message, and is generated if empty. It never changes, even across redelivery and dead-lettering, so consumers and
	// Queue.Dedup can use it as an idempotency key. A generated ID is 32 random hexadecimal digits, and tells nothing about another. The
	// IDs of unique jobs, steps and runs of schedules are derived, so they are no secrets.
	ID       string
	Priority uint8 // see Queue.Priorities
	// Transient keeps the message in memory only, even in a durable queue, so it is confirmed without an fsync. It is lost when the broker
	// closes or crashes. If it is dead-lettered, it is stored durably.
	//
	// A cluster of package replicate stores the message like any other. With its Config.FastTransient, a node that has its lease confirms
	// the message first and replicates it afterwards, so the message is lost if that node crashes in between. Later reads, purges and
	// deletes on that node wait for the message. If it fails after its confirm, it is logged and counted in Activity.Failed.
	//
	// Transient and durable messages share one delivery order: by priority level, then by arrival. Options.MaxBodyBytes limits each
	// transient message, and Options.MemoryLimit their total.
	//
	// The message is stored durably before its confirm if a feature needs all messages of the queue in one place: with a GroupID, with
	// PublishAtomic, and in a queue with MaxMessages, MaxBytes, Dedup, Inbox, Status, Fairness, Rate, Concurrency, Expires, Shards,
	// QuorumPriorities or SingleActiveConsumer. A limit with DropHead on an Exclusive queue does not delay the confirm.
	// In a Delivery or Browsed, Transient reports whether the message really is in memory only.
	Transient bool
	// GroupID is an ordering key, such as a customer ID, of at most MaxNameBytes. "" means no message group.
	//
	// Each queue delivers the messages of a group one at a time (see Queue.GroupConcurrency) and in order of arrival, regardless of
	// priority. The next message follows when the previous one is acked or dead. A message that is in backoff, or was released with a
	// delay, blocks its own group only. A message with a Delay joins the order when it becomes ready, and blocks nothing before. A dead
	// letter keeps its group, and a duplicate that replaces a message (see Dedup) takes the group of the original.
	//
	// Groups are served round-robin, so a large group cannot starve the others. A group waits at the priority level of its first message.
	// Each delivery goes to the least recently served group of the highest non-empty level. In this rotation, all messages without a
	// GroupID count as one group.
	GroupID string
	// TTL is how long the message may wait in a queue before it dies with ReasonExpired, at most MaxDelay. It counts from the arrival in
	// that queue, or from the end of a delay. 0 means no limit; see also NoWait. If Queue.TTL is set too, the shorter one applies. It
	// also expires in a backoff, and in the prefetch of Next or Work. Once the program has it, it does not expire until it is requeued.
	TTL time.Duration
	// Timeout is how long a Handler may run on this message before its context ends, at most MaxAckDeadline. If not 0, it overrides
	// WorkOptions.Timeout, and extends a shorter ack deadline. It is stored as the header "bourse.timeout", within the header limits. It
	// stays through retries, dead-lettering, Replay and Edit. It is not enforced for the callers of Next and Get.
	Timeout time.Duration
	// MaxRetries, if not 0, overrides Queue.MaxRetries for this message, and has the same values. Like Retry, it holds for every kind of
	// failure, including a missed ack deadline and a crash, and in every queue that the message reaches. Only ParkingQueue ignores it.
	MaxRetries int
	// Retry, if not nil, replaces the backoff of Queue.Retry for this message. Its AtTail must not be set: that of the queue applies.
	// A message with MaxRetries or Retry takes about 80 more bytes of Options.MemoryLimit.
	Retry *Backoff
	// Delay postpones delivery by up to MaxDelay. The message is stored immediately, but counts against no prefetch, ack deadline or TTL
	// until it is ready. In a Delivery, Delay is 0 and DeliverAt holds the time.
	Delay time.Duration
	// DeliverAt postpones delivery until a wall-clock time. A time in the past causes no delay. Delay takes precedence, because a delivered
	// message still has its old DeliverAt.
	DeliverAt time.Time
	Headers   map[string]any // values: string, bool, integers, floats, time.Time, []byte
	Timestamp time.Time      // set by the publisher and not interpreted; within the years 1678 to 2261
	// Body is the payload, of at most Options.MaxBodyBytes. A cluster also refuses a message that exceeds 32 MiB as stored, after
	// compression. The broker never modifies the slices, Headers or Retry of a message, and you may reuse them as soon as the call
	// returns, also with PublishAsync.
	Body []byte
	// Properties is metadata of another protocol, at most MaxPropertyBytes. It stays unchanged through dead-lettering, Edit and Replay.
	// Package amqp stores the properties of AMQP here. The broker reads only that format: exchanges route and delay a message by the
	// headers and properties in it, and packages remote and admin check its user-id.
	Properties []byte
	// MoreKeys are further routing keys, at most MaxMoreKeys. Each exchange on the way matches all keys, and a queue gets one copy. A dead
	// letter is routed by them again, unless DeadLetter replaces its key. A Schedule and the step of a flow cannot have them.
	MoreKeys []string
}

// NoWait, as a Message.TTL or Queue.TTL, makes a message expire unless a consumer has room for it on arrival. As Options.ScheduleWait, it
// lets schedules run as soon as the broker is open.
const NoWait time.Duration = -1

// plain converts m for the backend without copying. It needs unsafe because the Retry fields of the two types point to different
// Backoff types. TestMessageLayout checks that both types have the same layout.
func (m *Message) plain() *model.Message { return (*model.Message)(unsafe.Pointer(m)) }

// messageOf is the inverse of Message.plain.
func messageOf(m *model.Message) *Message { return (*Message)(unsafe.Pointer(m)) }

// plainMessages is Message.plain for a slice.
func plainMessages(ms []Message) []model.Message {
	return unsafe.Slice(unsafe.SliceData(ms).plain(), len(ms))
}

// Locator identifies one message of a queue, as returned by Browse. It stays valid when the message changes state, and never refers to
// another message, also after a Restore or a Repair. You can also build one from Queue and Seq, but then each use scans the queue, and
// a later queue of the same name may have another message with that Seq. Shards number their messages separately, so for a sharded queue
// such a Locator needs the ShardName.
type Locator struct {
	Queue string
	Seq   uint64 // sequence number in order of arrival, which may have gaps; from 1, or above 1<<62 for transient messages

	id       queueID        // tells apart queues that had the same name; 0: unknown
	position model.Position // where the message was last seen
	origin   uint64         // see backend.Locator.Origin
}

type queueID = model.QueueID

// ParseLocator returns the Locator for a token from Locator.Token, or for a decimal Locator.Seq. Any other token is an *InvalidError.
func ParseLocator(queue, token string) (Locator, error) {
	if seq, err := strconv.ParseUint(token, 10, 63); err == nil && seq > 0 {
		return Locator{Queue: queue, Seq: seq}, nil
	}
	prefix, text, ok := strings.Cut(token, "m")
	var origin uint64
	if prefix != "" {
		digits, marked := strings.CutPrefix(prefix, "b")
		parsed, err := strconv.ParseUint(digits, 16, 64)
		origin = parsed
		ok = ok && marked && err == nil
	}
	if ok {
		b, err := base64.RawURLEncoding.DecodeString(text)
		if id, size := binary.Uvarint(b); err == nil && size > 0 && uint64(queueID(id)) == id {
			if p, ok := model.DecodePosition(b[size:]); ok {
				return locatorAt(queue, queueID(id), p, origin), nil
			}
		}
	}
	return Locator{}, engine.Invalid("Locator", "%.80q is neither the token nor the number of a message", token)
}

// Token encodes l, without its Queue, as a short URL-safe string. ParseLocator decodes it in any process of the same release.
func (l Locator) Token() string {
	if l.position.State == 0 || l.position.Number() != l.Seq {
		return strconv.FormatUint(l.Seq, 10)
	}
	var buf [64]byte
	token := "m" + base64.RawURLEncoding.EncodeToString(l.position.AppendTo(binary.AppendUvarint(buf[:0], uint64(l.id))))
	if l.origin != 0 {
		return "b" + strconv.FormatUint(l.origin, 16) + token
	}
	return token
}

func locatorAt(queue string, id queueID, p model.Position, origin uint64) Locator {
	return Locator{Queue: queue, Seq: p.Number(), id: id, position: p, origin: origin}
}

// plain converts l for the backend. It drops the position if the caller has changed Seq.
func (l Locator) plain() backend.Locator {
	if l.position.Number() != l.Seq {
		l.position = model.Position{Seq: l.Seq}
	}
	return backend.Locator{Queue: l.Queue, QueueID: l.id, Position: l.position, Origin: l.origin}
}

// describe adds the operation and the message to a non-nil err.
func (l Locator) describe(op string, err error) error {
	if err == nil {
		return nil
	}
	return errorf("%s message %d of %.255q: %w", op, l.Seq, l.Queue, err)
}

// Mark is a position in the arrival order of a queue: the highest Locator.Seq at some moment. The zero value precedes all messages.
type Mark struct {
	Seq          uint64
	TransientSeq uint64 // for the transient messages of a durable queue, which are numbered separately
	Shards       string // for a sharded queue, instead of the other fields: the marks of all shards, as digits and dots
}

// Mark returns the current end of a queue, for BrowseOptions.Since. Errors: ErrNotFound, ErrLocked, ErrClosed or ctx.Err().
func (b *Broker) Mark(ctx context.Context, queue string) (Mark, error) {
	m, err := b.backend.Mark(ctx, queue)
	if err != nil {
		return Mark{}, errorf("queue %.255q: %w", queue, err)
	}
	return Mark(m), nil
}

// Covers reports whether the message l had arrived when m was taken.
func (m Mark) Covers(l Locator) bool { return l.Seq <= backend.Mark(m).Last(l.id, l.Seq) }
