package bourse

import (
	"time"

	"github.com/boursemq/bourse/internal/machine"
)

// DeadLetter says where a message goes when it dies: when a consumer rejects it, or when it has failed too often.
// DeadLetter{RoutingKey: "mail.dead"} sends it to the queue of that name. Expired and evicted messages go there too, if
// an Exchange or a RoutingKey is set.
type DeadLetter struct {
	// Exchange is where dead messages are published. If only RoutingKey is set that is the default exchange. The
	// exchange is looked up when a message dies. If it does not exist then, or leads to no queue, the message goes to
	// ParkingQueue and Options.Logger gets a warning.
	Exchange string
	// RoutingKey is the key that they are published with. Default: the message's own.
	RoutingKey string
	// Discard drops and counts dead messages instead. It cannot be combined with Exchange or RoutingKey.
	Discard bool
}

// ParkingQueue is the broker's own queue for messages that died by rejection or by the retry limit and that no other
// queue took. It always exists, is durable, and can be consumed like any other queue. It cannot be declared, bound or
// deleted.
const ParkingQueue = "bourse.parked"

// Death records the deaths of a message in one queue for one reason. A message carries them as its history, sorted by
// the latest death, newest first. A history has at most 64 entries: beyond that the oldest are dropped, except the one
// of the very first death.
//
// The broker maintains the history. It survives restarts and dead-lettering, and a published message starts without
// one, whatever headers it has.
type Death struct {
	Queue      string
	Reason     string
	Count      int       // how often it died in this queue for this reason
	Failures   int       // failed deliveries in this queue before the latest death
	First      time.Time // time of the first death
	Last       time.Time // time of the latest death
	Exchange   string    // where it was published before the first death
	RoutingKey string    // the routing key of that publish
	Note       string    // the consumer's reason for the latest death: the error of a handler, or the text of Reject
	// TTL is Message.TTL as it was before the first death. The message loses its TTL when it dies, so that it does not
	// expire among the dead letters.
	TTL time.Duration
}

// The values of Death.Reason.
const (
	ReasonRejected      = "rejected"       // a consumer rejected it, or the broker did because its record is damaged
	ReasonDeliveryLimit = "delivery_limit" // it failed more often than Queue.MaxRetries allows
	ReasonExpired       = "expired"        // it waited longer than its TTL or that of the queue
	ReasonMaxLength     = "maxlen"         // it was evicted at a limit of its queue, see DropHead
	ReasonCycle         = "cycle"          // it was parked, because dead-lettering would have gone round in a cycle
	ReasonUnroutable    = "unroutable"     // it was parked, because Queue.DeadLetter led to no queue
)

// history converts deaths for the machine.
func history(deaths []Death) []machine.Death {
	var out []machine.Death
	for _, d := range deaths {
		out = append(out, machine.Death(d))
	}
	return out
}

func deathsOf(history []machine.Death) []Death {
	var out []Death
	for _, d := range history {
		out = append(out, Death(d))
	}
	return out
}
