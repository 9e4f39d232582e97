package route

import (
	"strconv"
	"strings"

	"github.com/boursemq/bourse/internal/btree"
)

// A Delayed exchange routes a message with a delay to its delay queue, and to nothing else. When the message is due, it leaves that queue
// like a dead letter, and is routed from the exchange again. Package topology declares the queue.

// DelayHeader has the delay of a message at a Delayed exchange, in milliseconds.
const DelayHeader = "x-delay"

// MaxDelayMillis is model.MaxDelay in milliseconds.
const MaxDelayMillis = 10 * 365 * 24 * 3600 * 1000

// DelayQueuePrefix begins the names of delay queues.
const DelayQueuePrefix = reservedPrefix + "delayed."

// DelayQueueName returns the name of the delay queue of an exchange. A long name is cut, and ends with its hash. The result is a format.
func DelayQueueName(exchange string) string {
	name := DelayQueuePrefix + exchange
	if len(name) <= MaxNameBytes {
		return name
	}
	hash := "." + strconv.FormatUint(hashString(fnvOffset, exchange), 36)
	return strings.ToValidUTF8(name[:MaxNameBytes-len(hash)], "") + hash
}

// IsDelayQueue reports whether name is that of a delay queue.
func IsDelayQueue(name string) bool { return strings.HasPrefix(name, DelayQueuePrefix) }

// DelayMillis returns the DelayHeader of a message, or 0 if that is no positive number. A result above MaxDelayMillis is not exact.
func DelayMillis(headers map[string]any, properties []byte) int64 {
	value, found := headers[DelayHeader]
	if !found {
		c := Content{Properties: properties}
		value = c.allHeaders(nil)[DelayHeader]
	}
	return wholeNumber(value, MaxDelayMillis+1)
}

// holds routes the message to the delay queue of ex if it has a delay, and reports whether it has.
func (w *walk) holds(at int, ex *exchange) bool {
	if w.content.Released {
		return false
	}
	w.delayMillis = DelayMillis(w.headers, w.content.Properties)
	if w.delayMillis == 0 {
		return false
	}
	q, found := btree.Find(w.table.queues, named[QueueID]{name: DelayQueueName(ex.Name)})
	if found {
		w.emitQueue(at, q.value)
	}
	return found
}

// queueNamed finds a queue for the default exchange. That does not reach delay queues, or it would bypass the permissions of their
// exchanges.
func (t *Table) queueNamed(key string) (QueueID, bool) {
	q, found := btree.Find(t.queues, named[QueueID]{name: key})
	return q.value, found && !IsDelayQueue(key)
}
