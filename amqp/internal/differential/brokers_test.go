package differential

import (
	"context"
	"iter"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp"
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

// pipes is a listener without sockets, since a bubble cannot tell when those are idle.
type pipes struct {
	accepted chan net.Conn // sent by dial, received by Accept, closed by Close
	once     sync.Once
}

func (p *pipes) dial() (net.Conn, error) {
	ours, theirs := net.Pipe()
	p.accepted <- theirs
	return ours, nil
}

func (p *pipes) Accept() (net.Conn, error) {
	if conn, ok := <-p.accepted; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}

func (p *pipes) Close() error {
	p.once.Do(func() { close(p.accepted) })
	return nil
}

func (*pipes) Addr() net.Addr { return &net.UnixAddr{Net: "pipe"} }

// tickingClock never shows the same time twice, like a real clock. In a bubble, all events of one step would have the same time.
type tickingClock struct{ readings atomic.Int64 }

func (c *tickingClock) Now() time.Time { return time.Now().Add(time.Duration(c.readings.Add(1))) }

func (*tickingClock) AfterFunc(d time.Duration, f func()) func() bool {
	return time.AfterFunc(d, f).Stop
}

// onBourse runs a sequence on a new broker, with the default options.
func onBourse(t *testing.T, operations sequence) (steps []*step) {
	synctest.Test(t, func(t *testing.T) {
		quiet := slog.New(slog.DiscardHandler)
		b, err := bourse.NewBroker(context.Background(), bourse.Options{Logger: quiet, Clock: new(tickingClock)})
		require.NoError(t, err)
		defer b.Close()
		login := amqp.Users(map[string]string{"guest": "guest"})
		server, err := amqp.NewServer(b, amqp.Options{Login: login, AllowPlaintext: true, Logger: quiet})
		require.NoError(t, err)
		listener := &pipes{accepted: make(chan net.Conn)}
		go server.Serve(listener) // ends with Shutdown; the bubble waits
		defer server.Shutdown(context.Background())
		c := newClient(t, listener.dial)
		defer c.close()
		for o := range operations(c) {
			c.begin(o)
			time.Sleep(time.Second) // of virtual time, which passes only when the broker is idle
			steps = append(steps, c.end(c.observe()))
		}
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
func onRabbitMQ(t *testing.T, address string, steps []*step, thorough bool) (result comparison) {
	c := newClient(t, func() (net.Conn, error) { return net.Dial("tcp", address) })
	defer c.close()
	defer c.deleteAll()
	attempts, matches := quickAttempts, 1
	if thorough {
		attempts = thoroughAttempts
		matches = 2
	}
	for i, want := range steps {
		c.begin(want.operation)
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
