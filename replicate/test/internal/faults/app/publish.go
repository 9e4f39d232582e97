package app

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

// Method is a way to publish.
type Method string

// The methods.
const (
	Enqueue Method = "Enqueue"
	Async   Method = "PublishAsync"
	Batch   Method = "PublishBatch"
	atomics Method = "PublishAtomic"
)

var messagesPerCall = map[Method]int{Enqueue: 1, Async: 3, Batch: 4, atomics: 2}

// stream is one publishing goroutine of each process. Its messages go to the targets in turn.
type stream struct {
	name    string
	method  Method
	targets []string // queues, or the exchange fanOut
	queue   Queue    // the settings of a drawn queue
}

func (p *Plan) streams() []stream {
	var all []stream
	for _, q := range p.Queues {
		all = append(all, stream{name: q.Name, method: q.Method, targets: []string{q.Name}, queue: q})
	}
	if p.Loops.Run() {
		all = append(all, stream{name: QuickLoop, method: Enqueue, targets: []string{QuickLoop}})
	}
	if p.Streams { // these have neither IDs nor Dedup, so only the protocols can prevent duplicates
		all = append(all,
			stream{name: "fan", method: Async, targets: []string{fanOut}},
			stream{name: "batch", method: Batch, targets: []string{kept, spread}},
			stream{name: "atomic", method: atomics, targets: []string{kept, pairs}})
	}
	return all
}

// StreamNames returns the names in the Served events that each process with a slot reports while all is well.
func (p *Plan) StreamNames() []string {
	var names []string
	for _, s := range p.streams() {
		names = append(names, s.name)
	}
	if p.AMQP {
		names = append(names, amqpWork)
	}
	if p.DelayTTL > 0 {
		names = append(names, DelayQueue)
	}
	if p.Durable.Submitters > 0 {
		names = append(names, DurableQueue)
	}
	return names
}

// publication is a message, and what its attempts have returned.
type publication struct {
	bourse.Message
	name   string
	queues []string
	maybe  bool // an attempt has had an unknown outcome
}

func (a *app) startPublishers(ctx context.Context) {
	for _, s := range a.Plan.streams() {
		a.paced(ctx, func(call int) { a.publishOnce(ctx, s, call) })
	}
}

func (a *app) compose(s stream, number int) *publication {
	name := fmt.Sprint(a.Process, ".", s.name, ".", number)
	target := s.targets[number%len(s.targets)]
	p := &publication{name: name, queues: []string{target}}
	p.Message = bourse.Message{RoutingKey: target, Mandatory: true, Body: bodyOf(name), Delay: s.queue.Delay}
	if target == fanOut {
		p.Exchange = fanOut
		p.queues = fanOutQueues
	}
	if s.queue.Name != "" {
		p.ID = name
		p.Priority = [...]uint8{0, 1, 5}[number%3] // 5 is high with QuorumPriorities too
	}
	if s.queue.Held {
		p.Exchange = HoldingExchange
		p.Headers = map[string]any{bourse.DelayHeader: p.Delay.Milliseconds()}
		p.Delay = 0
	}
	if s.queue.Groups {
		p.GroupID = fmt.Sprint("group", number%5)
	}
	return p
}

// publishOnce makes one call. If the queue has Dedup, it gives up early and repeats the call until all messages are confirmed.
func (a *app) publishOnce(ctx context.Context, s stream, call int) {
	began := time.Now()
	size := messagesPerCall[s.method]
	var open []*publication
	for i := range size {
		open = append(open, a.compose(s, call*size+i))
	}
	for i, p := range open {
		partner := ""
		if s.method == atomics {
			partner = open[1-i].queues[0] + "/" + open[1-i].name
		}
		a.emitFor(p, history.Tried, partner)
	}
	repeats := s.queue.Dedup.Window > 0
	timeout := 200 * time.Millisecond // it ends during an election, so that IDs do come again
	for {
		attempt, cancel := ctx, func() {}
		if repeats {
			attempt, cancel = context.WithTimeout(ctx, timeout)
		}
		var failure error
		open, failure = a.attempt(attempt, s, open)
		cancel()
		if failure == nil {
			a.emit(history.Event{Kind: history.Served, Name: s.name, At: began})
			return
		}
		if !repeats || a.stopping.Load() || !sleep(ctx, min(timeout/4, retryPause)) {
			a.giveUp(s, open, failure)
			return
		}
		timeout = min(4*timeout, 15*time.Second)
	}
}

// attempt returns the messages that were not confirmed, and the error of the first.
func (a *app) attempt(ctx context.Context, s stream, all []*publication) (open []*publication, failure error) {
	var messages []bourse.Message
	for _, p := range all {
		messages = append(messages, p.Message)
	}
	for i, err := range publish(ctx, a.broker, s.method, messages) {
		if err == nil {
			a.emitFor(all[i], history.Confirmed, "")
			continue
		}
		a.expect(fmt.Sprint(s.method, " to ", s.targets), err)
		all[i].maybe = all[i].maybe || errors.Is(err, bourse.ErrUnknownOutcome)
		open = append(open, all[i])
		failure = cmp.Or(failure, err)
	}
	return open, failure
}

func (a *app) giveUp(s stream, open []*publication, failure error) {
	for _, p := range open {
		if !p.maybe {
			a.emitFor(p, history.Refused, failure.Error())
		}
	}
	if !a.stopping.Load() && !errors.Is(failure, bourse.ErrQueueFull) {
		a.emit(history.Event{Kind: history.CallFailed, Name: s.name, Text: failure.Error()})
	}
}

func (a *app) emitFor(p *publication, kind history.Kind, text string) {
	for _, queue := range p.queues {
		a.emit(history.Event{Kind: kind, Queue: queue, Name: p.name, Text: text})
	}
}

// publish returns the outcome of each message.
func publish(ctx context.Context, b *bourse.Broker, method Method, messages []bourse.Message) []error {
	var err error
	switch method {
	case Enqueue:
		_, err = b.Enqueue(ctx, messages[0].RoutingKey, messages[0])
	case atomics:
		err = b.PublishAtomic(ctx, messages)
	case Batch:
		err = b.PublishBatch(ctx, messages)
		if each, ok := errors.AsType[*bourse.BatchError](err); ok {
			return each.Errs
		}
	case Async:
		var confirms []*bourse.Confirm
		for _, m := range messages {
			confirms = append(confirms, b.PublishAsync(ctx, m))
		}
		var errs []error
		for _, c := range confirms {
			errs = append(errs, c.Wait(ctx))
		}
		return errs
	}
	return slices.Repeat([]error{err}, len(messages))
}

// fill publishes to the queue Backlog until it has count messages more, or the disks or the memory have stayed full for some attempts.
// Small messages get a long group of their own, so that few of them fill the memory.
func (a *app) fill(ctx context.Context, order Order) (stored int, failure error) {
	s := stream{name: Backlog, method: Batch, targets: []string{Backlog}}
	size := max(1, min(256, 64<<10/order.Bytes))
	for refusals, number := 0, 0; stored < order.Count && refusals < 3 && ctx.Err() == nil; {
		var all []*publication
		for range size {
			number++
			name := fmt.Sprint(a.Process, ".", order.ID, ".", number)
			p := &publication{name: name, queues: s.targets}
			p.Message = bourse.Message{RoutingKey: Backlog, Mandatory: true, ID: name, Body: sizedBody(name, order.Bytes)}
			if size > 1 {
				p.GroupID = name + strings.Repeat("g", bourse.MaxNameBytes-len(name))
			}
			a.emitFor(p, history.Tried, "")
			all = append(all, p)
		}
		attempt, cancel := context.WithTimeout(ctx, 3*time.Second)
		var open []*publication
		open, failure = a.attempt(attempt, s, all)
		cancel()
		stored += size - len(open)
		if len(open) == 0 {
			refusals = 0
			continue
		}
		if errors.Is(failure, bourse.ErrDiskFull) || errors.Is(failure, bourse.ErrMemoryFull) {
			refusals++
		}
		sleep(ctx, retryPause)
	}
	return stored, failure
}

// publishAsStranger tries to publish from a misconfigured node.
func (a *app) publishAsStranger(ctx context.Context) {
	for sleep(ctx, retryPause) {
		if a.broker.Publish(ctx, bourse.Message{RoutingKey: DeadLetters, Mandatory: true}) == nil {
			a.wrongf("a misconfigured node has got a confirm")
		}
	}
}
