package brokertest

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
)

// DowntimeLength is how long the brokers of a DowntimeCase are down.
const DowntimeLength = 16 * time.Minute

// DowntimeCase has timers that become due while all brokers are down. Cases share no names, so one broker can run all of them.
type DowntimeCase struct {
	Name    string
	Declare []bourse.Declaration
	Publish []bourse.Message
	Get     string // a queue from which one message is taken, and never settled, before a crash

	Then time.Duration       // how long the brokers run again before the result holds
	Want map[string][]string // the bodies in queues, in order; those in the parking queue may be among others
	Gone []string
}

// DowntimeCases returns a case for each pair of timers whose order decides where a message ends.
func DowntimeCases() []DowntimeCase {
	const minute = time.Minute
	delay := func(name string, ttl, expires time.Duration, to string) bourse.Queue {
		return bourse.Queue{Name: name, TTL: ttl, Expires: expires, DeadLetter: bourse.DeadLetter{RoutingKey: to}}
	}
	plain := func(name string) bourse.Queue { return bourse.Queue{Name: name} }
	to := func(queue, body string, ttl, wait time.Duration) bourse.Message {
		return bourse.Message{RoutingKey: queue, Body: []byte(body), TTL: ttl, Delay: wait}
	}
	type (
		ds   = []bourse.Declaration
		ms   = []bourse.Message
		want = map[string][]string
	)
	lastTry, backsOff := delay("e", 0, 14*minute, "e-work"), delay("f", 10*minute, 14*minute, "f-work")
	lastTry.AckDeadline = 3 * minute
	lastTry.MaxRetries = bourse.NoRetry
	backsOff.AckDeadline = 3 * minute
	backsOff.Retry = bourse.Backoff{Min: 2 * minute}
	viaExchange := bourse.Queue{Name: "h", TTL: 4 * minute, DeadLetter: bourse.DeadLetter{Exchange: "h-dead"}}
	return []DowntimeCase{{
		Name:    "TTL, then expiry of the source",
		Declare: ds{delay("a", 4*minute, 14*minute, "a-work"), plain("a-work")},
		Publish: ms{to("a", "1", 0, 0), to("a", "2", 0, 0), to("a", "3", 0, 0)},
		Want:    want{"a-work": {"1", "2", "3"}}, Gone: []string{"a"},
	}, {
		Name:    "expiry of the source between two TTLs",
		Declare: ds{delay("b", 0, 10*minute, "b-work"), plain("b-work")},
		Publish: ms{to("b", "after", 12*minute, 0), to("b", "before", 8*minute, 0), to("b", "never", 0, 0)},
		Want:    want{"b-work": {"before"}}, Gone: []string{"b"},
	}, {
		Name:    "delay and TTL, and expiry of the source",
		Declare: ds{delay("c", 4*minute, 10*minute, "c-work"), plain("c-work")},
		Publish: ms{to("c", "before", 0, 3*minute), to("c", "after", 0, 8*minute), to("c", "delayed", bourse.NoWait, 12*minute),
			to("c", "no wait", bourse.NoWait, 9*minute)},
		Want: want{"c-work": {"before", "no wait"}}, Gone: []string{"c"},
	}, {
		Name: "TTLs of several queues and messages",
		Declare: ds{delay("d-slow", 8*minute, 0, "d-work"), delay("d-fast", 2*minute, 12*minute, "d-work"), delay("d-own", 0, 0, "d-work"),
			plain("d-work")},
		Publish: ms{to("d-slow", "8", 0, 0), to("d-own", "9", 9*minute, 0), to("d-own", "5", 5*minute, 0), to("d-fast", "2", 0, 0),
			to("d-own", "1", minute, 0)},
		Want: want{"d-work": {"1", "2", "5", "8", "9"}}, Gone: []string{"d-fast"},
	}, {
		Name:    "ack deadline of the last attempt, then expiry of source and target",
		Declare: ds{lastTry, bourse.Queue{Name: "e-work", Expires: 12 * minute}},
		Publish: ms{to("e", "1", 0, 0)}, Get: "e",
		Want: want{"e-work": {"1"}}, Gone: []string{"e"},
	}, {
		Name:    "ack deadline, backoff and TTL, then expiry of the source",
		Declare: ds{backsOff, plain("f-work")},
		Publish: ms{to("f", "1", 0, 0)}, Get: "f",
		Want: want{"f-work": {"1"}}, Gone: []string{"f"},
	}, {
		Name: "a chain of queues that all expire later",
		Declare: ds{delay("g3", 2*minute, 14*minute, "g-work"), delay("g2", 2*minute, 14*minute, "g3"),
			delay("g1", 2*minute, 14*minute, "g2"), plain("g-work")},
		Publish: ms{to("g1", "1", 0, 0)},
		Then:    5 * minute, Want: want{"g-work": {"1"}}, Gone: []string{"g1"},
	}, {
		Name: "a target that would expire just after the start",
		Declare: ds{viaExchange, bourse.Exchange{Name: "h-dead", Kind: bourse.Topic}, delay("h2", 4*minute, 18*minute, "h-work"),
			bourse.Binding{Exchange: "h-dead", Queue: "h2", Key: "#"}, plain("h-work")},
		Publish: ms{to("h", "1", 0, 0)},
		Then:    5 * minute, Want: want{"h-work": {"1"}},
	}, {
		Name:    "expiry of the target, then TTL",
		Declare: ds{delay("i", 12*minute, 0, "i-work"), bourse.Queue{Name: "i-work", Expires: 10 * minute}},
		Publish: ms{to("i", "too late", 0, 0)},
		Want:    want{bourse.ParkingQueue: {"too late"}}, Gone: []string{"i-work"},
	}, {
		Name: "a run of a schedule, then expiry of its queue",
		Declare: ds{bourse.Queue{Name: "j", Expires: 14 * minute},
			bourse.Schedule{Name: "j", Every: 13 * minute, CatchUp: bourse.CatchUpOne, Message: to("j", "run", 0, 0)}},
		Want: want{"j": {"run"}},
	}}
}

// Prepare declares and publishes what the case needs before the downtime.
func (c *DowntimeCase) Prepare(ctx context.Context, t *testing.T, b *bourse.Broker) {
	require.NoError(t, b.Declare(ctx, c.Declare...))
	for _, m := range c.Publish {
		require.NoError(t, b.Publish(ctx, m))
	}
	if c.Get != "" {
		_, err := b.Get(ctx, c.Get)
		require.NoError(t, err)
	}
}

// Result returns the actual values in b, to be compared with Want and Gone. It does not count as a use of any queue.
func (c *DowntimeCase) Result(b *bourse.Broker) (have map[string][]string, gone []string) {
	have = map[string][]string{}
	for queue, want := range c.Want {
		held, _ := Browse(b, queue) // a queue that is gone holds nothing
		for _, m := range held {
			if queue != bourse.ParkingQueue || slices.Contains(want, string(m.Body)) {
				have[queue] = append(have[queue], string(m.Body))
			}
		}
	}
	for _, queue := range c.Gone {
		if _, exists := inspect.QueueStats(inspect.OrPanic, b, queue); !exists {
			gone = append(gone, queue)
		}
	}
	return have, gone
}
