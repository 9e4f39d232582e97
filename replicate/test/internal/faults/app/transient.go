package app

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

// The traffic that Config.FastTransient changes. A history.Ledger follows its messages, apart from the requests, which are ordinary jobs.
// This file has the publishers, and inboxes.go the exclusive queues.

const (
	// Archive is a replicated queue without consumers. The order ReadArchive reports what it has got.
	Archive = history.Archive
	// Notices is an exchange that Archive and the reply queues are bound to.
	Notices = history.Notices
	// Broadcast is the exchange of the manual's loop.
	Broadcast = "broadcast"

	requests   = "requests"
	toNotices  = "dies-to-notices"
	toArchive  = "dies-to-archive"
	rejected   = "rejected" // the stream whose messages die in the reply queue of their publisher
	replyTo    = "reply-to"
	sentHeader = "sent"

	// DurableStream goes through a durable queue and its dead letters, and touches no exclusive queue.
	DurableStream = toArchive
	// FloodStream is that of the order Flood.
	FloodStream = "flood"
)

// TransientStreams are the names in the Served events of this workload.
var TransientStreams = []string{Broadcast, Archive, Notices, requests}

func (p *Plan) transientDeclarations() []bourse.Declaration {
	archive := lasting(Archive, "")
	archive.TTL = p.ArchiveTTL
	dying := func(name string, target bourse.DeadLetter) bourse.Queue {
		return bourse.Queue{Name: name, TTL: 10 * time.Millisecond, DeadLetter: target}
	}
	return []bourse.Declaration{
		bourse.Exchange{Name: Broadcast, Kind: bourse.Fanout}, bourse.Exchange{Name: Notices, Kind: bourse.Fanout},
		archive, bourse.Binding{Exchange: Notices, Queue: Archive}, lasting(requests, ""),
		dying(toNotices, bourse.DeadLetter{Exchange: Notices}), dying(toArchive, bourse.DeadLetter{RoutingKey: Archive}),
	}
}

// poster publishes one stream. One goroutine uses it.
type poster struct {
	app    *app
	stream string
	number int
}

// route is how a message is published, and where it must arrive.
type route struct {
	bourse.Message
	target string // a queue or an exchange
	dies   bool   // it gets there as a dead letter
	bytes  int
}

// mayMissItsQueue reports whether r goes to a reply queue, which ends with its owner. A transient message is then dropped without an error.
func (r route) mayMissItsQueue() bool {
	return strings.HasPrefix(r.RoutingKey, replyInbox+".") && !r.Transient
}

// post makes one call. It reports whether the message was confirmed.
func (p *poster) post(ctx context.Context, r route) bool {
	a := p.app
	p.number++
	e := history.Event{At: time.Now(), Queue: r.target, Name: fmt.Sprint(a.Process, ".", p.stream, ".", p.number), Text: string(history.Plain)}
	switch {
	case r.dies:
		e.Text = string(history.DeadLetter)
	case r.Transient && (a.Config.FastTransient || a.Role == Client):
		e.Text = string(history.Fast)
	}
	if p.stream == rejected {
		e.Call = r.RoutingKey
	}
	e.Count = a.byClient()
	// The broadcast queue of a node without the option is replicated and has a limit, so its messages are stored durably.
	e.Quick = e.Text == string(history.Fast) && a.Role == Node && (r.target != Broadcast || a.Plan.AllFast)
	e.Quick = e.Quick && a.modes.get().Squeezes%2 == 0 // a full disk refuses it, and full memory blocks it
	r.Body = sizedBody(e.Name, r.bytes+p.number%200)
	a.emitAs(history.Sends, e)
	if err := a.broker.Publish(ctx, r.Message); err != nil {
		failed := history.Event{Kind: history.NotSent, Name: e.Name, Text: err.Error()}
		if r.mayMissItsQueue() && errors.Is(err, bourse.ErrNotFound) {
			failed.Queue = r.RoutingKey // the ledger checks that it has ended
		} else {
			a.expect("the publish of "+e.Name, err)
		}
		a.emit(failed)
		return false
	}
	a.emit(history.Event{Kind: history.Sent, Name: e.Name})
	return true
}

// byClient returns the Count of a Sends or Deaf event.
func (a *app) byClient() int {
	if a.Role == Client {
		return history.ByClient
	}
	return 0
}

// postedName returns the name of a message of a poster, whose body it checks.
func (a *app) postedName(queue string, body []byte) string {
	name, rest, _ := bytes.Cut(body, []byte("\n"))
	if !bytes.Equal(body, sizedBody(string(name), len(rest))) {
		a.wrongf("I2 %s has a body that nobody has published: %.40q", queue, body)
	}
	return string(name)
}

func (a *app) startTransient(ctx context.Context, slot int) {
	// Transient messages must be on their way during most faults, so they come more often than the others.
	often := time.Duration(a.Plan.Slots) * 300 * time.Millisecond
	seldom := 4 * often
	start := func(stream string, interval time.Duration, routes ...route) {
		p := &poster{app: a, stream: stream}
		a.pacedBy(ctx, interval, func(int) {
			began := time.Now()
			for _, r := range routes {
				if !p.post(ctx, r) {
					return
				}
			}
			a.emit(history.Event{Kind: history.Served, Name: stream, At: began})
		})
	}
	broadcast := route{Message: bourse.Message{Exchange: Broadcast, Transient: true}, target: Broadcast}
	archived := route{Message: bourse.Message{RoutingKey: Archive, Transient: true, Mandatory: true}, target: Archive}
	notice := route{Message: bourse.Message{Exchange: Notices}, target: Notices}
	transientNotice := notice
	transientNotice.Transient = true
	start(Broadcast, often, broadcast, broadcast)
	start(Archive, often, archived, archived)
	start(Notices, seldom, transientNotice, notice, transientNotice)
	start(toNotices, seldom, route{Message: bourse.Message{RoutingKey: toNotices}, target: Notices, dies: true})
	start(toArchive, seldom, route{Message: bourse.Message{RoutingKey: toArchive}, target: Archive, dies: true})

	replies := a.startInboxes(ctx, slot)
	dying := &poster{app: a, stream: rejected}
	a.pacedBy(ctx, seldom, func(call int) {
		if queue := replies.Load(); queue != nil {
			a.request(ctx, call, *queue)
			dying.post(ctx, route{Message: bourse.Message{RoutingKey: *queue}, target: Archive, dies: true})
		}
	})
	responder := &poster{app: a, stream: "reply"}
	a.running.Go(func() {
		a.keepCalling(ctx, "a subscription to "+requests, func() error { return responder.respond(ctx) })
	})
}

// request publishes a durable request. The reader of the reply reports that the stream is served.
func (a *app) request(ctx context.Context, call int, replyQueue string) {
	s := stream{name: requests, method: Enqueue, targets: []string{requests}}
	p := a.compose(s, call)
	p.Headers = map[string]any{replyTo: replyQueue, sentHeader: time.Now().Format(time.RFC3339Nano)}
	a.emitFor(p, history.Tried, "")
	if open, err := a.attempt(ctx, s, []*publication{p}); err != nil {
		a.giveUp(s, open, err)
	}
}

// respond answers requests until its subscription ends. Every other reply is transient.
func (p *poster) respond(ctx context.Context) error {
	a := p.app
	return a.consumeEach(ctx, requests, 4, func(d *bourse.Delivery) error {
		e := a.got(requests, d, 0)
		queue := fmt.Sprint(d.Headers[replyTo])
		p.post(ctx, route{Message: bourse.Message{RoutingKey: queue, Headers: d.Headers, Transient: p.number%2 == 0}, target: queue})
		a.emitAs(history.Acks, e)
		a.expect("the ack of a request", d.Ack())
		return nil
	})
}

// flood broadcasts order.Count messages of order.Bytes, slowly enough for the owners that are well.
func (a *app) flood(ctx context.Context, order Order) {
	p := &poster{app: a, stream: fmt.Sprint(FloodStream, order.ID)}
	for p.number < order.Count && sleep(ctx, order.Duration/time.Duration(order.Count)) {
		p.post(ctx, route{Message: bourse.Message{Exchange: Broadcast, Transient: true}, target: Broadcast, bytes: order.Bytes})
	}
}

// readArchive reports the messages behind a sequence number, and returns that of the last, also with an error.
func (a *app) readArchive(ctx context.Context, seq int) (int, error) {
	for m, err := range a.broker.Browse(ctx, Archive, bourse.BrowseOptions{Since: bourse.Mark{Seq: uint64(seq)}}) {
		if err != nil {
			return seq, err
		}
		a.emit(history.Event{Kind: history.Heard, Queue: Archive, Name: a.postedName(Archive, m.Body)})
		seq = int(m.Seq)
	}
	return seq, nil
}

// IsOfStream reports whether the message with a name belongs to a stream of this workload.
func IsOfStream(name, stream string) bool { return strings.Contains(name, "."+stream) }
