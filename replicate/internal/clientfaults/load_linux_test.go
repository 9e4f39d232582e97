package clientfaults

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/boursemq/bourse"
)

// The load. No message has an ID and no queue has Dedup, so only the protocol can prevent duplicates.

const shards = 2

// Nobody consumes kept, pairs, copies, spread and results, so they show at the end what was stored. The jobs of held run until the loop
// releases them. No ack deadline passes, so only the end of a session requeues a job.
var declarations = []bourse.Declaration{
	bourse.Queue{Name: "kept", AtomicSet: "one"},
	bourse.Queue{Name: "pairs", AtomicSet: "one"},
	bourse.Queue{Name: "copies"},
	bourse.Queue{Name: "spread", Shards: shards},
	bourse.Queue{Name: "results", AtomicSet: "two"},
	bourse.Queue{Name: "jobs", AtomicSet: "two", MaxRetries: bourse.NoLimit, AckDeadline: time.Hour},
	bourse.Queue{Name: "tasks", Shards: shards, MaxRetries: bourse.NoLimit, AckDeadline: time.Hour},
	bourse.Queue{Name: "held", MaxRetries: bourse.NoLimit, AckDeadline: time.Hour},
	bourse.Exchange{Name: "fan", Kind: bourse.Fanout},
	bourse.Binding{Exchange: "fan", Queue: "kept"},
	bourse.Binding{Exchange: "fan", Queue: "copies"},
	bourse.Binding{Exchange: "fan", Queue: "jobs"},
}

// key identifies a message, and begins its body.
type key struct {
	Process int
	Stream  string
	Seq     int
}

func (k key) String() string { return fmt.Sprint(k.Process, " ", k.Stream, " ", k.Seq) }

// body is mostly small. A few span several TLS records.
func (k key) body() []byte {
	rnd := rand.New(rand.NewPCG(uint64(k.Process), uint64(k.Seq)))
	size := rnd.IntN(400)
	if rnd.IntN(200) == 0 {
		size = 40_000
	}
	b := []byte(k.String() + "\n")
	for range size {
		b = append(b, byte(rnd.Uint32()))
	}
	return b
}

func keyOf(body []byte) (k key, err error) {
	line, _, _ := bytes.Cut(body, []byte("\n"))
	if _, err = fmt.Sscan(string(line), &k.Process, &k.Stream, &k.Seq); err != nil || !bytes.Equal(body, k.body()) {
		return k, fmt.Errorf("nobody has published the body %.40q", body)
	}
	return k, nil
}

// stream is one publishing goroutine of each client. Its messages go to the targets in turn, and one call publishes size of them.
type stream struct {
	size    int
	targets []string
	publish func(context.Context, *bourse.Broker, []bourse.Message) []error
}

var streams = map[string]stream{
	"enqueue": {1, []string{"kept"}, func(ctx context.Context, b *bourse.Broker, ms []bourse.Message) []error {
		_, err := b.Enqueue(ctx, ms[0].RoutingKey, ms[0])
		return []error{err}
	}},
	"async": {4, []string{"fan"}, func(ctx context.Context, b *bourse.Broker, ms []bourse.Message) (errs []error) {
		var confirms []*bourse.Confirm
		for _, m := range ms {
			confirms = append(confirms, b.PublishAsync(ctx, m))
		}
		for _, c := range confirms {
			errs = append(errs, c.Wait(ctx))
		}
		return errs
	}},
	"batch": {6, []string{"kept", "spread", "tasks"}, func(ctx context.Context, b *bourse.Broker, ms []bourse.Message) []error {
		err := b.PublishBatch(ctx, ms)
		if each, ok := errors.AsType[*bourse.BatchError](err); ok {
			return each.Errs
		}
		return []error{err, err, err, err, err, err}
	}},
	"atomic": {2, []string{"kept", "pairs"}, func(ctx context.Context, b *bourse.Broker, ms []bourse.Message) []error {
		err := b.PublishAtomic(ctx, ms)
		return []error{err, err}
	}},
}

func (k key) target() string {
	targets := streams[k.Stream].targets
	return targets[k.Seq%len(targets)]
}

func (k key) message() bourse.Message {
	if k.target() == "fan" {
		return bourse.Message{Exchange: "fan", Mandatory: true, Body: k.body()}
	}
	return bourse.Message{RoutingKey: k.target(), Mandatory: true, Body: k.body()}
}

// queues returns where the message belongs.
func (k key) queues() []string {
	if k.target() == "fan" {
		return strings.Fields("kept copies jobs")
	}
	return []string{k.target()}
}

// ackedBy returns the method that acks a short job.
func (k key) ackedBy() string {
	if k.Stream == "async" {
		return []string{"Ack", "AckSync", "AckAndPublish"}[k.Seq%3]
	}
	return []string{"Ack", "AckSync"}[k.Seq%2]
}

// heldKey returns the key of a long job. Jobs are released by round, and each fault has its own.
func heldKey(round, i int) key { return key{Process: round, Stream: "held", Seq: i} }
