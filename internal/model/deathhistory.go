package model

import (
	"slices"
	"time"
	"unicode/utf8"

	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/wire"
)

// Values of Death.Reason.
const (
	ReasonRejected      = "rejected"       // a consumer rejected it, or the broker did because it was corrupt
	ReasonDeliveryLimit = "delivery_limit" // it failed more often than Settings.MaxRetries allows
	ReasonExpired       = "expired"        // it waited longer than its TTL, or than that of the queue
	ReasonMaxLength     = "maxlen"         // it was evicted at a length limit of its queue, see DropHead
	ReasonCycle         = "cycle"          // parked: dead-lettering would have looped forever
	ReasonUnroutable    = "unroutable"     // parked: Settings.DeadLetter routed it to no queue
	ReasonOrphan        = "orphan"         // parked: it has returned by itself to a flow that no longer waits for it
)

// DeathReason is why a message died, as the state and the effects store it. Its String is the value of Death.Reason.
type DeathReason uint8

const (
	DeadRejected DeathReason = iota + 1
	DeadLimit
	DeadExpired
	DeadLength
	LastDeathReason = DeadLength
)

func (r DeathReason) String() string {
	if r < DeadRejected || r > LastDeathReason {
		return "unknown"
	}
	return [...]string{
		DeadRejected: ReasonRejected, DeadLimit: ReasonDeliveryLimit, DeadExpired: ReasonExpired, DeadLength: ReasonMaxLength,
	}[r]
}

// DropsByDefault reports whether a message that dies for this reason is dropped, and not parked, if its queue has no dead-letter target.
func (r DeathReason) DropsByDefault() bool { return r == DeadExpired || r == DeadLength }

// Death records the deaths of a message in one queue for one reason. A history is sorted by latest death, newest first. Only the broker
// writes it. It survives restarts and moves, and a published message starts without one, whatever headers it has.
type Death struct {
	Queue      string
	Reason     string
	Count      int       // deaths in this queue for this reason
	Failures   int       // failed deliveries in this queue, at the latest death
	First      time.Time // time of the first of these deaths
	Last       time.Time // time of the latest
	Exchange   string    // the exchange that the message was published to before the first death
	RoutingKey string    // its routing key at that time
	Note       string    // the latest explanation of a consumer: a handler's error, or the text of Reject
	// TTL is Message.TTL as it was before the first death. A dead letter loses its TTL, or it would expire in the dead-letter queue.
	TTL time.Duration
}

// maxDeaths limits the length of a history. Beyond it the oldest entries are dropped, except for the very first death. A message reaches
// the limit only if it dies in dozens of queues.
const maxDeaths = 64

// MaxNoteBytes is how much of a consumer's explanation is kept.
const MaxNoteBytes = 255

// AddDeath returns a copy of history with d added. If the message has died before in the same queue for the same reason, that entry counts
// the new death, moves to the front, and keeps the time, exchange and key of its first death. RabbitMQ's x-death does the same.
func AddDeath(history []Death, d Death) []Death {
	out := make([]Death, 0, len(history)+1)
	out = append(out, d)
	for _, h := range history {
		if h.Queue == d.Queue && h.Reason == d.Reason {
			h.Count++
			h.Last = d.Last
			h.Failures = d.Failures
			h.Note = d.Note
			out[0] = h
			continue
		}
		out = append(out, h)
	}
	for len(out) > maxDeaths {
		oldest := len(out) - 1
		if firstDeath(out) == oldest {
			oldest--
		}
		out = slices.Delete(out, oldest, oldest+1)
	}
	return out
}

// firstDeath returns the index of the entry with the very first death. It is not always the last entry, since an entry moves to the front
// when a death is added to it.
func firstDeath(history []Death) int {
	first := 0
	for i := range history {
		if !history[i].First.After(history[first].First) {
			first = i
		}
	}
	return first
}

// Cycles reports whether a message with this history would loop forever if it went to target: it has died there before, and no consumer has
// rejected it since. A rejection breaks the cycle, because a consumer decides anew each time.
func Cycles(history []Death, target string) bool {
	for _, h := range history {
		if h.Reason == ReasonRejected {
			return false
		}
		if h.Queue == target {
			return true
		}
	}
	return false
}

// CyclesByFailures reports whether the message has exceeded a retry limit in the cycle that Cycles has found. If not, it has only expired
// or been evicted.
func CyclesByFailures(history []Death, target string) bool {
	for _, h := range history {
		if h.Reason == ReasonDeliveryLimit {
			return true
		}
		if h.Queue == target && h.Reason != ReasonCycle && h.Reason != ReasonUnroutable {
			break
		}
	}
	return false
}

// ClipError shortens an error text to MaxNoteBytes by cutting out its middle.
func ClipError(s string) string { return errtext.ClipMiddle(s, MaxNoteBytes) }

// ClipNote shortens a consumer's explanation to its first MaxNoteBytes. Logs replay through it, so it must not change; see ClipError.
func ClipNote(s string) string {
	if len(s) <= MaxNoteBytes {
		return s
	}
	n := MaxNoteBytes
	for n > 0 && !utf8.RuneStart(s[n]) {
		n-- // do not cut a character in half
	}
	return s[:n]
}

// deathsVersion is the version of an encoded history: version, count, then each death from the newest.
const deathsVersion = 1

func appendDeaths(dst []byte, history []Death) []byte {
	dst = append(dst, deathsVersion)
	dst = wire.AppendUvarint(dst, uint64(len(history)))
	for _, d := range history {
		dst = wire.AppendString(dst, d.Queue)
		dst = wire.AppendString(dst, d.Reason)
		dst = wire.AppendUvarint(dst, uint64(d.Count))
		dst = wire.AppendUvarint(dst, uint64(d.Failures))
		dst = wire.AppendVarint(dst, d.First.UnixNano())
		dst = wire.AppendVarint(dst, d.Last.UnixNano())
		dst = wire.AppendString(dst, d.Exchange)
		dst = wire.AppendString(dst, d.RoutingKey)
		dst = wire.AppendString(dst, d.Note)
		dst = wire.AppendVarint(dst, int64(d.TTL))
	}
	return dst
}

// DecodeDeaths reads the history in Envelope.Deaths. It returns nil if b is empty.
func DecodeDeaths(b []byte) ([]Death, error) {
	if len(b) == 0 {
		return nil, nil
	}
	r := wire.NewReader(b)
	if r.Byte() != deathsVersion {
		r.Fail()
	}
	history := make([]Death, 0, r.Count(10))
	for range cap(history) {
		history = append(history, Death{
			Queue:      r.String(),
			Reason:     r.String(),
			Count:      int(r.Uvarint()),
			Failures:   int(r.Uvarint()),
			First:      time.Unix(0, r.Varint()),
			Last:       time.Unix(0, r.Varint()),
			Exchange:   r.String(),
			RoutingKey: r.String(),
			Note:       r.String(),
			TTL:        time.Duration(r.Varint()),
		})
	}
	return history, r.Done()
}

// The last errors for failures that no consumer has reported.
const (
	ErrorDeadline = "the ack deadline passed"
	ErrorLost     = "the consumer was lost: its process ended, or its node left the cluster"

	ErrorSessionLost = "the session of its client was lost: the process ended, or reached no server within its lease"
)
