package machine

import (
	"cmp"
	"math"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// Limits that hold for every broker. Those that Options can lower say so there.
const (
	MaxBodyBytes    = 128 << 20 // of a body; Options.MaxBodyBytes defaults to 16 MiB
	MaxPriorities   = 256       // levels of a queue
	MaxPrefetch     = 65535     // unacked deliveries of a subscription
	MaxQueues       = 10_000    // of a broker
	MaxAckDeadline  = 7 * 24 * time.Hour
	MaxDelay        = 10 * 365 * 24 * time.Hour
	DefaultRetries  = 20               // failures a message survives
	DefaultDeadline = 30 * time.Minute // of an unacked delivery
)

// Values for Settings.MaxRetries. NoLimit is also one for Settings.GroupConcurrency.
const (
	NoRetry = -2 // the first failure is death
	NoLimit = -1 // no number of failures is too high; a message group may have any number of unacked messages
)

// ParkingQueue is the queue for messages that were rejected, or failed too often, and that no other queue took. It always exists, is
// durable, and can be consumed like any other. It cannot be declared, bound or deleted.
const ParkingQueue = "bourse.parked"

// Declaration is a route.Exchange, Settings of a queue, a route.Binding or a Schedule.
type Declaration interface {
	// Validate checks what can be told of the declaration alone.
	Validate() *engine.InvalidError
}

// Settings are the fields of a queue, as bourse.Queue describes them.
type Settings struct {
	Name                 string
	Priorities           int           // number of levels
	Fairness             Fairness      // how lower levels get their share
	BumpOnRedelivery     bool          // a message rises by a level with each failure that it survives
	MaxMessages          int64         // how many messages may wait; 0: any number
	MaxBytes             int64         // bytes of these, as if nothing were compressed; 0: any number
	Overflow             Overflow      // what happens to a publish at one of these limits
	MaxRetries           int           // failures that a message survives; or NoRetry, NoLimit
	Retry                Backoff       // the pause after a failure
	AckDeadline          time.Duration // a delivery that is not settled by then has failed
	TTL                  time.Duration // how long a message may wait; 0: for ever; or NoWait
	GroupConcurrency     int           // how many messages with one GroupID may be unacked, or pause after a failure, at a time; or NoLimit
	SingleActiveConsumer bool          // one consumer at a time gets messages, see singleActive
	Rate                 Rate          // how fast messages are delivered
	DeadLetter           DeadLetter    // where dead messages go
	Dedup                Dedup         // which publishes are duplicates
	Transient            bool          // queue and messages are in memory only
	Inbox                InboxMemory   // how long the queue remembers messages that consumers have ended with Inbox.Done
	Expires              time.Duration // the queue is deleted when it was unused for so long; 0: never
	AutoDelete           bool          // the queue is deleted with its last consumer
	Exclusive            bool          // the queue belongs to the session that declared it
	AtomicSet            string        // queues with the same one share a log
	Status               StatusMemory  // how long the queue remembers how its messages have ended
	Shards               int           // the number of partitions, see partitions.go
	Concurrency          int           // how many messages may be unacked at a time; 0: any number
	GroupRate            Rate          // how fast the messages of each message group are delivered, see grouprate.go
	BackoffFreesGroup    bool          // a message that pauses does not count against GroupConcurrency
	Replicas             int           // how many nodes of a cluster store the queue at least; 0: the cluster's default
	DeleteOnCancel       bool          // the queue is deleted when its last consumer is cancelled, see consumercancel.go
	AllowGet             bool          // Get works despite SingleActiveConsumer
	Note                 string        // never compared or changed
}

// DeadLetter says what happens to a dead message, as bourse.DeadLetter describes it. The zero value sends it to ParkingQueue.
type DeadLetter struct {
	Exchange   string // to publish dead messages to; "" with a RoutingKey: the default exchange
	RoutingKey string // default: the message's own
	Discard    bool   // drop them instead

	EmptyKey        bool // their routing key is ""
	DefaultExchange bool // they go to the default exchange without a RoutingKey
}

// Validate checks everything that does not depend on what else is declared.
func (d Settings) Validate() *engine.InvalidError {
	return cmp.Or(route.ValidateOwnName("Queue.Name", d.Name), d.validateSettings())
}

// validateSettings checks all fields but the name, for the queues that the broker declares itself.
func (d Settings) validateSettings() *engine.InvalidError {
	switch {
	case d.Priorities < 0 || d.Priorities > MaxPriorities:
		return engine.Invalid("Queue.Priorities", "is %d, want 0 to %d", d.Priorities, MaxPriorities)
	case d.MaxRetries < NoRetry || d.MaxRetries > math.MaxInt32:
		return engine.Invalid("Queue.MaxRetries", "is %d, want 0 to %d, NoLimit or NoRetry", d.MaxRetries, math.MaxInt32)
	case d.AckDeadline < 0 || d.AckDeadline > MaxAckDeadline:
		return engine.Invalid("Queue.AckDeadline", "is %v, want 0 to %v", d.AckDeadline, MaxAckDeadline)
	case d.TTL < NoWait || d.TTL > MaxDelay:
		return engine.Invalid("Queue.TTL", "is %v, want 0 to %v, or NoWait", d.TTL, time.Duration(MaxDelay))
	case d.GroupConcurrency < NoLimit || d.GroupConcurrency > MaxGroupConcurrency:
		return engine.Invalid("Queue.GroupConcurrency", "is %d, want 0 to %d, or NoLimit", d.GroupConcurrency, MaxGroupConcurrency)
	case d.Expires < 0 || d.Expires > MaxDelay:
		return engine.Invalid("Queue.Expires", "is %v, want 0 to %v", d.Expires, time.Duration(MaxDelay))
	case d.Replicas != 0 && d.Replicas != 1 && d.Replicas != 3 && d.Replicas != 5:
		return engine.Invalid("Queue.Replicas", "is %d, want 1, 3 or 5, or 0 for the cluster's default", d.Replicas)
	case d.Exclusive && !d.Transient:
		return engine.Invalid("Queue.Exclusive", "is set, but the queue is not Transient: a durable queue would outlive its owner")
	case d.AutoDelete && !d.Transient:
		return engine.Invalid("Queue.AutoDelete", "is set, but the queue is not Transient: unacked messages would be lost with it; "+
			"see DeleteOnCancel")
	case d.DeadLetter.Discard && d.DeadLetter.Exchange != "":
		return engine.Invalid("Queue.DeadLetter.Discard", "is set together with Exchange")
	case d.DeadLetter.Discard && d.DeadLetter.RoutingKey != "":
		return engine.Invalid("Queue.DeadLetter.Discard", "is set together with RoutingKey")
	}
	return cmp.Or(
		route.ValidateKey("Queue.DeadLetter.Exchange", d.DeadLetter.Exchange),
		route.ValidateKey("Queue.AtomicSet", d.AtomicSet),
		d.validatePartitions(),
		d.validateFairness(),
		d.Retry.Validate(),
		d.Rate.Validate(),
		d.validateJobLimits(),
		d.validateAMQP(),
		d.Dedup.Validate(),
		d.Inbox.Validate(),
		d.Status.Validate(),
		d.validateLimits(),
		route.ValidateKey("Queue.DeadLetter.RoutingKey", d.DeadLetter.RoutingKey),
	)
}

// ValidateDeclarations checks each of ds by itself, and returns the first error. Only declarations that pass may be encoded.
func ValidateDeclarations(ds []Declaration) error {
	for _, d := range ds {
		switch d.(type) {
		case route.Exchange, Settings, route.Binding, Schedule:
			if err := d.Validate(); err != nil {
				return err
			}
		default:
			return notDeclaration(d)
		}
	}
	return nil
}

// ValidateRemovals checks that each of ds names something that can be removed. Of exchanges, queues and schedules only the name counts.
func ValidateRemovals(ds []Declaration) error {
	for _, d := range ds {
		var err *engine.InvalidError
		switch d := d.(type) {
		case route.Exchange:
			err = route.ValidateExchangeName("Exchange.Name", d.Name)
		case Settings:
			err = route.ValidateOwnName("Queue.Name", d.Name)
		case route.Binding:
			err = d.Validate()
		case Schedule:
			err = validateScheduleName(d.Name)
		default:
			err = notDeclaration(d)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// notDeclaration refuses nil, and pointers. Go accepts a pointer as a Declaration, since it has the methods of the value.
func notDeclaration(d Declaration) *engine.InvalidError {
	return engine.Invalid("Declaration", "is of type %T, want an Exchange, Queue, Binding or Schedule value", d)
}

// WithDefaults returns d with the default in each field that is not set.
func (d Settings) WithDefaults() Settings {
	d.Priorities = cmp.Or(d.Priorities, 1)
	d.MaxRetries = cmp.Or(d.MaxRetries, DefaultRetries)
	d.Retry = d.Retry.withDefaults()
	d.Rate = d.Rate.withDefaults()
	d.GroupRate = d.GroupRate.withDefaults()
	d.Dedup = d.Dedup.withDefaults()
	d.Inbox = d.Inbox.withDefaults()
	d.Status = d.Status.withDefaults(d.Shards)
	d.AckDeadline = cmp.Or(d.AckDeadline, DefaultDeadline)
	d.GroupConcurrency = cmp.Or(d.GroupConcurrency, 1)
	return d
}

// The encoding of declarations, for commands and checkpoints:
//
//	version 1 | count | count times: kind, then the fields in the order of the struct
//
// Strings and header sets start with their length, and numbers are varints. A new field needs a new version or a flag.
const declarationVersion = 1

const (
	kindExchange = 1 + iota
	kindQueue
	kindBinding
	kindSchedule
)

// AppendDeclarations appends ds, which have passed ValidateDeclarations. To be removed they need no more than their names.
func AppendDeclarations(dst []byte, ds []Declaration) []byte {
	return appendDeclarationsCounted(dst, ds, func(Declaration) {})
}

// appendDeclarationsCounted is AppendDeclarations, and calls before with each of ds.
func appendDeclarationsCounted(dst []byte, ds []Declaration, before func(Declaration)) []byte {
	dst = append(dst, declarationVersion)
	dst = wire.AppendUvarint(dst, uint64(len(ds)))
	for _, d := range ds {
		before(d)
		switch d := d.(type) {
		case route.Exchange:
			dst = d.AppendTo(append(dst, kindExchange))
		case Settings:
			dst = d.appendTo(append(dst, kindQueue))
		case route.Binding:
			dst = d.AppendTo(append(dst, kindBinding))
		case Schedule:
			dst = d.appendTo(append(dst, kindSchedule))
		default:
			invariant.Check(false, "a %T among declarations to encode", d)
		}
	}
	return dst
}

// decodeDeclarations reads what AppendDeclarations wrote. It checks the form only. Values are checked where they are used, so that a
// refusal is an answer. If the input does not decode, r fails and the result is nil.
func decodeDeclarations(r *wire.Reader) []Declaration { return decodeDeclarationsCounted(r, func() {}) }

// decodeDeclarationsCounted is decodeDeclarations, and calls each for every unit of its work.
func decodeDeclarationsCounted(r *wire.Reader, each func()) []Declaration {
	if r.Byte() != declarationVersion {
		r.Fail()
	}
	n := r.Count(2)
	ds := make([]Declaration, 0, min(n, 1024))
	for range n {
		switch r.Byte() {
		case kindExchange:
			ds = append(ds, route.DecodeExchange(r))
		case kindQueue:
			ds = append(ds, decodeQueue(r))
		case kindBinding:
			ds = append(ds, route.DecodeBinding(r))
		case kindSchedule:
			ds = append(ds, decodeSchedule(r))
		default:
			r.Fail()
		}
		if r.Err() != nil {
			return nil
		}
		spend(ds[len(ds)-1], each)
	}
	if r.Err() != nil {
		return nil
	}
	return ds
}

// forms are the encoded fields of each kind of declaration: v is a number, b a byte, s bytes behind their length, and p a count of numbers.
var forms = map[byte]string{
	kindExchange: "sbs", kindBinding: "sssssv", kindSchedule: "ssvsbs",
	kindQueue: "sv" + "vvb" + "vvb" + "v" + "vvvvpb" + "vvv" + "vvv" + "bb" + "ssb" + "vbbv" + "vv" + "vbb",
}

// wellFormed reports whether r holds declarations and nothing else, whatever their values are.
func wellFormed(r wire.Reader) bool {
	if r.Byte() != declarationVersion {
		return false
	}
	for range r.Count(2) {
		form, known := forms[r.Byte()]
		if !known {
			return false
		}
		for _, field := range form {
			switch field {
			case 'v':
				r.Uvarint()
			case 'b':
				r.Byte()
			case 's':
				r.Bytes()
			case 'p':
				for range r.Count(1) {
					r.Uvarint()
				}
			}
		}
	}
	return r.Done() == nil
}

func (d Settings) appendTo(dst []byte) []byte {
	dst = wire.AppendString(dst, d.Name)
	dst = wire.AppendVarint(dst, int64(d.Priorities))
	dst = wire.AppendBool(d.Fairness.appendTo(dst), d.BumpOnRedelivery)
	dst = wire.AppendVarint(dst, d.MaxMessages)
	dst = append(wire.AppendVarint(dst, d.MaxBytes), byte(d.Overflow))
	dst = wire.AppendVarint(dst, int64(d.MaxRetries))
	dst = d.Retry.appendTo(dst)
	dst = wire.AppendVarint(dst, int64(d.AckDeadline))
	dst = wire.AppendVarint(dst, int64(d.TTL))
	dst = d.Rate.appendTo(wire.AppendVarint(dst, int64(d.GroupConcurrency)))
	dst = wire.AppendBool(dst, d.SingleActiveConsumer)
	dst = wire.AppendBool(dst, d.Transient)
	dst = wire.AppendString(dst, d.DeadLetter.Exchange)
	dst = wire.AppendString(dst, d.DeadLetter.RoutingKey)
	dst = wire.AppendBool(dst, d.DeadLetter.Discard)
	dst = d.Inbox.appendTo(d.Dedup.appendTo(dst))
	dst = wire.AppendBool(wire.AppendVarint(dst, int64(d.Expires)), d.AutoDelete)
	fields := d.optionalFields()
	dst = append(dst, byte(bit(d.Exclusive))|fields)
	if fields&withAtomicSet != 0 {
		dst = wire.AppendString(dst, d.AtomicSet)
	}
	if fields&withStatus != 0 {
		dst = d.Status.appendTo(dst)
	}
	if fields&withPartitions != 0 {
		dst = wire.AppendVarint(dst, int64(d.Shards))
	}
	if fields&withJobLimits != 0 {
		dst = d.appendJobLimits(dst)
	}
	if fields&withReplicas != 0 {
		dst = wire.AppendVarint(dst, int64(d.Replicas))
	}
	if fields&withAMQP != 0 {
		dst = d.appendAMQP(dst)
	}
	return dst
}

// Each of these is added to the byte of Exclusive if its field is set, and then follows.
const (
	withAtomicSet byte = 2 << iota
	withStatus
	withPartitions
	withJobLimits
	withReplicas
	withAMQP
)

// optionalFields returns which of the optional fields are set.
func (d *Settings) optionalFields() byte {
	return withAtomicSet*byte(bit(d.AtomicSet != "")) | withStatus*byte(bit(d.Status != StatusMemory{})) |
		withPartitions*byte(bit(d.Shards != 0)) | withJobLimits*byte(bit(d.hasJobLimits())) | withReplicas*byte(bit(d.Replicas != 0)) |
		withAMQP*byte(bit(d.amqpField() != ""))
}

// extended reports whether d has fields that need snapshotExtended.
func (d *Settings) extended() bool { return d.optionalFields() > withAtomicSet }

func decodeQueue(r *wire.Reader) Settings {
	d := Settings{
		Name:                 r.String(),
		Priorities:           r.Int(),
		Fairness:             decodeFairness(r),
		BumpOnRedelivery:     r.Bool(),
		MaxMessages:          r.Varint(),
		MaxBytes:             r.Varint(),
		Overflow:             Overflow(r.Byte()),
		MaxRetries:           r.Int(),
		Retry:                decodeBackoff(r),
		AckDeadline:          time.Duration(r.Varint()),
		TTL:                  time.Duration(r.Varint()),
		GroupConcurrency:     r.Int(),
		Rate:                 decodeRate(r),
		SingleActiveConsumer: r.Bool(),
		Transient:            r.Bool(),
		DeadLetter:           DeadLetter{Exchange: r.String(), RoutingKey: r.String(), Discard: r.Bool()},
		Dedup:                decodeDedup(r),
		Inbox:                decodeInboxMemory(r),
		Expires:              time.Duration(r.Varint()),
		AutoDelete:           r.Bool(),
	}
	last := r.Byte()
	if last&withAtomicSet != 0 {
		d.AtomicSet = r.String()
	}
	if last&withStatus != 0 {
		d.Status = decodeStatusMemory(r)
	}
	if last&withPartitions != 0 {
		d.Shards = r.Int()
	}
	if last&withJobLimits != 0 {
		d.decodeJobLimits(r)
	}
	if last&withReplicas != 0 {
		d.Replicas = r.Int()
	}
	if last&withAMQP != 0 {
		d.decodeAMQP(r)
	}
	d.Exclusive = last&1 != 0
	if last&^1 != d.optionalFields() {
		r.Fail()
	}
	return d
}
