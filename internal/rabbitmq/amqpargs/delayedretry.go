package amqpargs

import (
	"cmp"
	"slices"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpnote"
)

// RabbitMQ 4.3 delays the n-th retry by min(n * x-delayed-retry-min, x-delayed-retry-max). That becomes Backoff.Pauses. The list always has
// bourse.MaxPauses entries, which tells it from the backoff of an operator: a removed policy must end only the former.

// delayingTypes are the values of x-delayed-retry-type that ask for a delay. RabbitMQ distinguishes a return by basic.nack from a failure.
// Here a nack is a failure, so the three are the same.
var delayingTypes = []string{"all", "failed", "returned"}

// DelayedRetry returns the backoff that the arguments ask for. ok is false if they ask for none.
func (a Arguments) DelayedRetry() (_ bourse.Backoff, ok bool) {
	step := a.millis(model.ArgDelayedRetryMin)
	if step == 0 || !slices.Contains(delayingTypes, a.Text(model.ArgDelayedRetryType)) {
		return bourse.Backoff{}, false
	}
	longest := cmp.Or(a.millis(model.ArgDelayedRetryMax), step)
	pauses := make([]time.Duration, bourse.MaxPauses)
	for i := range pauses {
		pauses[i] = pauseAt(i, step, longest)
	}
	return bourse.Backoff{Pauses: pauses}, true
}

// pauseAt returns the entry i of the list. The last one repeats, so it is the longest delay: no retry comes earlier than in RabbitMQ.
func pauseAt(i int, step, longest time.Duration) time.Duration {
	n := time.Duration(i + 1)
	if i == bourse.MaxPauses-1 || step > longest/n {
		return longest
	}
	return n * step
}

// IsDelayedRetry reports whether b is a result of Arguments.DelayedRetry.
func IsDelayedRetry(b *bourse.Backoff) bool {
	if len(b.Pauses) != bourse.MaxPauses || b.Jitter != 0 || b.AtTail || b.Pauses[0] == 0 {
		return false
	}
	for i, pause := range b.Pauses {
		if pause != pauseAt(i, b.Pauses[0], b.Pauses[bourse.MaxPauses-1]) {
			return false
		}
	}
	return true
}

// DelayedRetryOf returns the arguments that give a queue the backoff of q, or nil if there are none.
func DelayedRetryOf(q *bourse.Queue) Arguments {
	if !IsDelayedRetry(&q.Retry) {
		return nil
	}
	step, longest := q.Retry.Pauses[0], q.Retry.Pauses[bourse.MaxPauses-1]
	a := Arguments{model.ArgDelayedRetryType: delayingTypes[0], model.ArgDelayedRetryMin: step.Milliseconds()}
	if declared := NotedDelayedRetry(amqpnote.Parse(q.Note)).Text(model.ArgDelayedRetryType); slices.Contains(delayingTypes, declared) {
		a[model.ArgDelayedRetryType] = declared
	}
	if longest != step {
		a[model.ArgDelayedRetryMax] = longest.Milliseconds()
	}
	return a
}

// NoteDelayedRetry records the arguments of a delayed retry in note. They are not part of the digest, since stored digests lack them.
func (a Arguments) NoteDelayedRetry(note *amqpnote.Note) {
	for _, known := range Known {
		if known.DelayedRetry && a.Has(known.Name) {
			note.AddArgument(known.Name, a[known.Name])
		}
	}
}

// NotedDelayedRetry returns the valid arguments of a delayed retry with which a queue was declared. Old data has them in the same place,
// but no backoff.
func NotedDelayedRetry(note amqpnote.Note) Arguments {
	all := Arguments{}
	for _, known := range Known {
		value := note.Arguments[known.Name]
		if number, ok := value.(float64); ok { // JSON has one type for numbers
			value = int64(number)
		}
		if known.DelayedRetry && !known.Ignores(value) {
			all[known.Name] = value
		}
	}
	return all
}

// HasOwnBackoff reports whether q has a backoff that no argument stands for, so that an operator or a program has set it.
func HasOwnBackoff(q *bourse.Queue) bool {
	return (q.Retry.Min > RequeueAtTail.Min || len(q.Retry.Pauses) > 0) && !IsDelayedRetry(&q.Retry)
}
