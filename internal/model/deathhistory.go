package model

import (
	"slices"
	"time"
	"unicode/utf8"

	"github.com/boursemq/bourse/internal/wire"
)

// Values of Death.Reason.
const (
	ReasonRejected      = "rejected"       // a consumer rejected it, or the broker did, since it was damaged
	ReasonDeliveryLimit = "delivery_limit" // it failed more often than Settings.MaxRetries allows
	ReasonExpired       = "expired"        // it waited longer than its TTL, or than that of the queue
	ReasonMaxLength     = "maxlen"         // it was evicted at a length limit of its queue, see DropHead
	ReasonCycle         = "cycle"          // parked: dead-lettering would have gone round in a circle for ever
	ReasonUnroutable    = "unroutable"     // parked: Settings.DeadLetter led nowhere
)

// DeathReason is the reason of a death, in the state and in effects. Its String is Death.Reason.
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

// DropsByDefault reports whether a message that dies for this reason is dropped if the queue has no dead-letter exchange or key.
func (r DeathReason) DropsByDefault() bool { return r == DeadExpired || r == DeadLength }

// Death records the deaths of a message in one queue for one reason. A history is sorted by the latest death, newest first. Only the
// broker writes it: it survives restarts and moves, and a published message starts without one, whatever headers it has.
type Death struct {
	Queue      string
	Reason     string
	Count      int       // deaths in this queue for this reason
	Failures   int       // failed deliveries in this queue, at the latest death
	First      time.Time // time of the first of these deaths
	Last       time.Time // time of the latest
	Exchange   string    // the message was published to it before the first death
	RoutingKey string    // likewise
	Note       string    // what the consumer said at the latest: a handler's error, the text of Reject
	// TTL is Message.TTL as it was before the first death. The message loses it then, or it would expire where dead messages wait.
	TTL time.Duration
}

// maxDeaths bounds a history. Beyond it the oldest entries are forgotten, except for the very first death. Only a message that dies in so
// many queues gets there.
const maxDeaths = 64

// MaxNoteBytes is how much of a consumer's explanation is kept.
const MaxNoteBytes = 255

// AddDeath adds a death to a history and returns the new history. An earlier death in the same queue for the same reason is counted in the
// same entry, which moves to the front and keeps time and address of the first, as in x-death of RabbitMQ. The history passed in is not
// changed.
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

// Cycles reports whether a message with this history, its latest death first, would go round for ever if it went to target: it died there
// before, and no consumer has rejected it since. A rejection breaks the circle, because a consumer decides on it each time.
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

// ClipNote shortens a consumer's explanation to MaxNoteBytes.
func ClipNote(s string) string {
	if len(s) <= MaxNoteBytes {
		return s
	}
	n := MaxNoteBytes
	for n > 0 && !utf8.RuneStart(s[n]) {
		n-- // not through the middle of a character
	}
	return s[:n]
}

// deathsVersion is the version of a history in a message: version, count, then each death from the newest.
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

// DecodeDeaths reads the history in Envelope.Deaths; nil if that is empty.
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

// The last errors of failures that no consumer has reported.
const (
	ErrorDeadline = "the ack deadline passed"
	ErrorLost     = "the consumer was lost: its process ended, or its node left the cluster"
)
