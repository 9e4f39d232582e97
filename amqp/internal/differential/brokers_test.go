//go:build ci || long

package differential

import (
	"iter"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// sequence produces the operations for a client.
type sequence func(*client) iter.Seq[operation]

// replay returns the sequence that repeats the operations of steps.
func replay(steps []*step) sequence {
	return func(*client) iter.Seq[operation] {
		return func(yield func(operation) bool) {
			for _, s := range steps {
				if !yield(s.operation) {
					return
				}
			}
		}
	}
}

// broker is what a client needs of either broker.
type broker interface {
	dial() (net.Conn, error)
	// setPolicy creates or replaces the policy of a client. An empty text removes it.
	setPolicy(name, text string)
	// restart returns when the broker has started again on its data. The client has no connection.
	restart(kill bool)
}

// onBourse runs a sequence on a new broker, with the default options. It then drains the broker. The test fails if a message is lost in
// any step, so the steps behind a tolerated difference are checked too.
func onBourse(t *testing.T, operations sequence) (steps []*step) {
	synctest.Test(t, func(t *testing.T) {
		b := startBourse(t)
		defer b.stop()
		c := newClient(t, b)
		defer c.close()
		b.keepTwoPriorities(c)
		books := &ledger{t: t, broker: b, prefix: string(c.prefix)}
		run := func(o operation) *step {
			c.begin(o)
			time.Sleep(time.Second) // of virtual time, which passes only when the broker is idle
			s := c.end(c.observe())
			books.account(s)
			return s
		}
		for o := range operations(c) {
			steps = append(steps, run(o))
		}
		books.drain(c, run)
	})
	return steps
}

// difference is the first step in which the clients of the two brokers have not seen the same.
type difference struct {
	steps          []*step     // on bourse, up to and including that step
	bourse, rabbit observation // only the streams that differ
	rule           *rule       // nil unless it is tolerated
}

func (d *difference) last() *step { return d.steps[len(d.steps)-1] }

func (d *difference) equal(other *difference) bool {
	return other != nil && len(d.steps) == len(other.steps) && slices.Equal(d.rabbit, other.rabbit)
}

// The attempts after which an observation counts as settled if it has not changed. The backoff between them doubles from a millisecond.
// A wrong guess fails no test, because a difference has to come again in two thorough runs.
const (
	quickAttempts    = 7
	thoroughAttempts = 9
)

// comparison is the result of a run on RabbitMQ.
type comparison struct {
	*difference          // nil if there is none
	adjusted    []string // the rules that had to adjust an observation, once for each step
}

// onRabbitMQ repeats steps on RabbitMQ up to the first difference. A thorough run looks twice even if a step shows what it should.
func onRabbitMQ(t *testing.T, r *rabbit, steps []*step, thorough bool) (result comparison) {
	c := newClient(t, r)
	defer c.close()
	defer c.deleteAll()
	attempts, matches := quickAttempts, 1
	if thorough {
		attempts = thoroughAttempts
		matches = 2
	}
	for i, want := range steps {
		c.begin(want.operation)
		if slices.ContainsFunc(c.queues, func(q *queue) bool { return q.has("x-message-ttl") }) {
			time.Sleep(2 * policyTTL) // on bourse too, each step outlasts the TTL
		}
		if i == len(steps)-1 {
			matches = 3 // no later step would notice a late event
		}
		var seen observation
		var adjusted []string
		for unchanged := 0; ; unchanged++ {
			previous := seen
			seen = c.observe()
			if !slices.Equal(seen, previous) {
				unchanged = 0
			}
			var d *difference
			d, adjusted = compare(steps[:i+1], seen)
			if d == nil && unchanged+1 >= matches {
				break
			}
			if unchanged == attempts {
				d.rule = ruleFor(d)
				result.difference = d
				return result
			}
			time.Sleep(time.Millisecond << unchanged)
			c.flush()
		}
		result.adjusted = append(result.adjusted, adjusted...)
		c.end(seen)
	}
	return result
}

// compare returns how an observation on RabbitMQ differs from the last of steps, and which rules have adjusted the two before that.
func compare(steps []*step, rabbit observation) (_ *difference, adjusted []string) {
	ours := steps[len(steps)-1].seen
	for _, r := range rules {
		if r.adjust == nil || slices.Equal(ours, rabbit) {
			continue
		}
		before := len(ours.apart(rabbit))
		ours = r.adjustAll(steps, ours)
		rabbit = r.adjustAll(steps, rabbit)
		if len(ours.apart(rabbit)) < before {
			adjusted = append(adjusted, r.name)
		}
	}
	if slices.Equal(ours, rabbit) {
		return nil, adjusted
	}
	return &difference{steps: steps, bourse: ours.apart(rabbit), rabbit: rabbit.apart(ours)}, nil
}
