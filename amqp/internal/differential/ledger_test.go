//go:build ci || long

package differential

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/test/inspect"
)

// ledger accounts for every message in bourse, without the help of RabbitMQ. After each step it lists what the queues hold. A message may
// leave a queue, or fail to reach it, only for a reason that the step shows.
type ledger struct {
	t      *testing.T
	broker *bourseBroker
	prefix string // what the client sends in place of scope

	held     holdings
	history  []string // the operations so far
	rerouted int      // the number of the last step that has changed a route
}

// place is a message in a queue.
type place struct{ queue, body string }

// holdings is what a broker has after a step.
type holdings struct {
	copies map[place]int
	dying  map[place]bool
	drops  map[string]uint64 // by queue, the messages that it has discarded or refused
}

func (l *ledger) read() holdings {
	h := holdings{copies: map[place]int{}, dying: map[place]bool{}, drops: map[string]uint64{}}
	for _, q := range inspect.Stats(l.t, l.broker.Broker).Queues {
		name := strings.ReplaceAll(q.Name, l.prefix, scope)
		h.drops[name] = q.Discarded + q.Rejected
		for m, err := range l.broker.Browse(l.t.Context(), q.Name, bourse.BrowseOptions{}) {
			require.NoError(l.t, err)
			at := place{name, string(m.Body)}
			h.copies[at]++
			h.dying[at] = h.dying[at] || m.State == bourse.StateDying
		}
	}
	return h
}

// account fails the test if the step s has lost a message.
func (l *ledger) account(s *step) {
	l.history = append(l.history, s.operation.String())
	before, after := l.held, l.read()
	l.held = after
	missing := map[place]int{}
	maps.Copy(missing, before.copies)
	for _, o := range s.offered {
		if to, known := s.destination(&o); known {
			missing[place{to, o.body}]++
		}
	}
	for at, n := range after.copies {
		missing[at] -= n
	}
	for _, d := range s.consumed {
		missing[place{d.queue.name, d.body}]--
	}
	arrived := map[string]bool{}
	for at, n := range missing {
		arrived[at.body] = arrived[at.body] || n < 0
	}
	if s.changesRoutes() {
		l.rerouted = len(l.history)
	}
	drops := s.mayDrop(before, after)
	for at, n := range missing {
		// A dead letter that waits for a full queue is routed again within 4 seconds. It ends if only targets are left that have it.
		unbound := before.dying[at] && len(l.history)-l.rerouted <= 5
		if n <= 0 || unbound || s.removes(at.queue, after) || s.passesOn(at.queue, arrived[at.body]) {
			continue
		}
		drops -= n
		require.GreaterOrEqual(l.t, drops, 0, "%s is lost from %q by the last of\n%s", at.body, at.queue, strings.Join(l.history, "\n"))
	}
}

// destination returns the queue that a publish of s must reach, or "" for any. known is false if the broker may have stored nothing.
func (s *step) destination(o *operation) (queue string, known bool) {
	if slices.ContainsFunc(s.seen, func(e event) bool { return e.kind == returned && e.body == o.body }) {
		return "", false
	}
	if o.Exchange == "" && s.queueNamed(o.RoutingKey) != nil {
		return o.RoutingKey, true
	}
	return "", o.Mandatory
}

// queueNamed returns a queue that existed before s, or nil.
func (s *step) queueNamed(name string) *queue {
	for q := range s.before {
		if q.name == name {
			return q
		}
	}
	return nil
}

// removes reports whether s may have removed any message of a queue, as its client has asked.
func (s *step) removes(name string, after holdings) bool {
	q := s.queueNamed(name)
	_, exists := after.drops[name]
	return q != nil && (!exists || s.ID == frame.QueuePurge && s.target == q || slices.Contains(s.abandoned, q))
}

// passesOn reports whether a message that has left a queue, or has not reached it, has gone to another.
func (s *step) passesOn(name string, arrived bool) bool {
	q := s.queueNamed(name)
	if q == nil {
		return name == "" && arrived
	}
	mayDie := count(s.rejected, q) > 0 || count(s.requeued, q) > 0 || q.has("x-dead-letter-exchange") || q.has("x-delivery-limit")
	targetEnds := q.has("x-dead-letter-exchange") && (len(s.after) < len(s.before) || len(s.abandoned) > 0)
	return mayDie && arrived || targetEnds
}

// mayDrop returns how many messages the queues with a length limit or a TTL have counted as dropped in s.
func (s *step) mayDrop(before, after holdings) (n int) {
	for q := range s.after {
		if q.overflow() != "" || q.has("x-message-ttl") {
			n += int(after.drops[q.name] - before.drops[q.name])
		}
	}
	return n
}

// drain consumes all that the queues hold, and all that is parked, by steps that run executes and accounts for.
func (l *ledger) drain(c *client, run func(operation) *step) {
	for i := range connections {
		run(operation{channel: i, Method: frame.Method{ID: frame.ConnectionClose}})
	}
	consuming := map[string]bool{}
	for tries := 0; len(l.held.copies) > 0; tries++ {
		require.Less(l.t, tries, 100, "%v cannot be consumed after\n%s", l.held.copies, strings.Join(l.history, "\n"))
		run(operation{Method: frame.Method{ID: frame.QueueDeclare, Queue: bourse.ParkingQueue, Passive: true}}) // so the client knows it
		for _, q := range slices.Clone(c.queues) {
			if !consuming[q.name] {
				consuming[q.name] = true
				run(operation{Method: frame.Method{ID: frame.BasicConsume, Queue: q.name, ConsumerTag: q.name, NoAck: true}})
			}
		}
	}
}
