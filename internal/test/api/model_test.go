package api_test

// Goal: for any sequence of calls, the broker does what a naive reading of the semantics says. Method: rapid draws sequences of operations,
// which go to a broker and to the reference in model_reference_test.go. After every operation the test waits until the broker is idle, and
// compares the deliveries, results and statistics of every queue. The broker has a test clock and an in-memory file system with small
// segments. It is closed and reopened, or killed and recovered. A failure prints its seed, which -rapid.seed replays.

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

var sequences = flag.Int("sequences", testenv.Size(testenv.Quick(25, 50), 150), "random sequences of calls in TestModelAPI")

func init() { testenv.SeedRapid() }

func TestModelAPI(t *testing.T) {
	noLeaks(t)
	checks := flag.Lookup("rapid.checks")
	before := checks.Value.String()
	require.NoError(t, checks.Value.Set(strconv.Itoa(*sequences)))
	defer func() { require.NoError(t, checks.Value.Set(before)) }()
	operations := 0
	rapid.Check(t, func(t *rapid.T) {
		s := newSequence(t)
		for range rapid.IntRange(10, 100).Draw(t, "length") {
			s.pass(time.Microsecond) // no two operations at one instant
			s.operation()
			s.compare()
			operations++
		}
	})
	t.Logf("%d sequences, %d operations", *sequences, operations)
}

// sequence is one sequence in progress.
type sequence struct {
	t          *rapid.T
	clock      *bourse.TestClock
	fs         *storage.MemFS
	b          *bourse.Broker
	ref        *reference
	subs       map[int]*bourse.Subscription // by the number of the consumer in ref
	deliveries []held
	sent       int

	aligned uint64            // see align
	epochs  map[string]uint64 // the highest, by queue
	waiting []*pending        // publishes that wait for room

	chosen map[string]string // what the hash exchange chose, by key and bindings
}

// held is a delivery that the sequence has taken and may settle.
type held struct {
	*bourse.Delivery
	consumer *refConsumer
}

var (
	modelQueues    = []string{"a", "b", "c"} // that bindings lead to
	allQueues      = []string{"a", "b", "c", "a", "b", "c", "full", "full", "memory", "plan"}
	somewhere      = append([]string{bourse.ParkingQueue}, allQueues...)
	modelExchanges = []string{"direct", "fanout", "topic", "headers", "hash"}
	modelKeys      = []string{"a", "b", "a.b", "x.a", ""}
	modelPatterns  = []string{"a", "*", "#", "a.#", "*.a", ""}
)

func newSequence(t *rapid.T) *sequence {
	s := &sequence{t: t, clock: newClock(), fs: new(storage.MemFS), subs: map[int]*bourse.Subscription{}, chosen: map[string]string{},
		epochs: map[string]uint64{}}
	s.ref = newReference(s.clock)
	s.openBroker()
	t.Cleanup(func() { require.NoError(t, s.b.Close()) }) // also when a draw is cut short
	for _, name := range modelExchanges[:3] {
		s.declare(s.exchange(name))
	}
	for _, name := range append([]string{"full", "memory", "plan"}, modelQueues[:2]...) {
		s.declare(s.queue(name))
	}
	s.declare(bourse.Exchange{Name: "wide", Kind: bourse.Fanout})
	s.declare(bourse.Exchange{Name: "plan", Kind: bourse.Fanout}, bourse.Binding{Exchange: "plan", Queue: "plan"})
	for range 3 {
		s.declare(s.binding())
	}
	return s
}

func (s *sequence) openBroker() {
	e, err := bourse.NewLocalEngine("data", bourse.LocalOptions{FS: s.fs, SegmentBytes: 8 << 10, CheckpointBytes: 4 << 10})
	require.NoError(s.t, err)
	compression := one(s.t, "compression", []bourse.Compression{bourse.CompressAuto, bourse.CompressOff})
	s.b, err = bourse.NewBroker(ctx, bourse.Options{Engine: e, Clock: s.clock, Compression: compression, ScheduleWait: bourse.NoWait})
	require.NoError(s.t, err)
}

// one draws an element of list.
func one[T any](t *rapid.T, what string, list []T) T { return rapid.SampledFrom(list).Draw(t, what) }

func (s *sequence) exchange(name string) bourse.Exchange {
	kinds := map[string]bourse.ExchangeKind{
		"fanout": bourse.Fanout, "topic": bourse.Topic, "headers": bourse.HeadersMatch, "hash": bourse.ConsistentHash,
	}
	return bourse.Exchange{Name: name, Kind: kinds[name], Alternate: one(s.t, "alternate", append([]string{"", "missing"},
		s.later(name)...))}
}

// later returns the exchanges that an exchange may be bound to. It excludes cycles, where the order of traversal would matter, and the hash
// exchange, whose choice is not predicted.
func (s *sequence) later(name string) []string {
	if name == "hash" {
		return modelExchanges[:4]
	}
	return modelExchanges[slices.Index(modelExchanges, name)+1 : 4]
}

func (s *sequence) queue(name string) bourse.Queue {
	q := bourse.Queue{
		Name: name, Priorities: one(s.t, "priorities", []int{0, 3, 256}),
		MaxRetries: one(s.t, "retries", []int{0, bourse.NoRetry, bourse.NoLimit, 1, 2}),
		Retry: one(s.t, "retry", []bourse.Backoff{
			{}, {Min: time.Second}, {Min: time.Second, AtTail: true},
			{Min: time.Second, Max: 3 * time.Second}, {Min: time.Second, Max: 20 * time.Second, Factor: 4},
			{Pauses: []time.Duration{time.Second, 0, 7 * time.Second}},
		}),
		AckDeadline: one(s.t, "deadline", []time.Duration{0, 5 * time.Second, time.Minute}),
		TTL:         one(s.t, "ttl", []time.Duration{0, 0, 0, 15 * time.Second, 30 * time.Minute, bourse.NoWait}),
		Transient:   name == "memory",
	}
	q.SingleActiveConsumer = rapid.IntRange(0, 3).Draw(s.t, "single active consumer") == 0
	q.Retry.AtTail = one(s.t, "at the tail", []bool{false, false, true})
	q.GroupConcurrency = one(s.t, "group concurrency", []int{0, 0, 2, bourse.NoLimit})
	q.Dedup = one(s.t, "dedup", []bourse.Dedup{
		{}, {}, {Window: 20 * time.Second}, {Window: time.Minute, OnDuplicate: bourse.ReplaceWaiting, MaxIDs: 2}, {UntilDone: true},
		{UntilDone: true, OnDuplicate: bourse.ReplaceWaiting}, {UntilDone: true, OnDuplicate: bourse.BumpWaiting, MaxIDs: 3},
		{UntilStarted: true}, {UntilStarted: true, OnDuplicate: bourse.DebounceWaiting},
		{UntilDone: true, OnDuplicate: bourse.DebounceWaiting},
	})
	if q.Priorities > 0 {
		q.Fairness = one(s.t, "fairness", []bourse.Fairness{
			{}, {LowerOneIn: 2}, {LowerOneIn: 3, Aging: time.Second}, {Aging: 500 * time.Millisecond}, {Aging: time.Minute},
		})
		q.BumpOnRedelivery = rapid.Bool().Draw(s.t, "bump")
	}
	q.Rate = one(s.t, "rate", []bourse.Rate{
		{}, {}, {}, {Deliveries: 1}, {Deliveries: 2, Per: 7 * time.Second, Burst: 1}, {Deliveries: 3, Burst: 2},
	})
	q.Concurrency = one(s.t, "concurrency", []int{0, 0, 0, 1, 3})
	q.BackoffFreesGroup = rapid.Bool().Draw(s.t, "backoff frees")
	q.GroupRate = one(s.t, "group rate", []bourse.Rate{{}, {}, {Deliveries: 1, Per: 6 * time.Second}, {Deliveries: 3, Burst: 2}})
	q.Inbox = one(s.t, "inbox", []bourse.InboxMemory{{}, {Window: 20 * time.Second}, {Window: time.Hour, MaxIDs: 2}})
	switch rapid.IntRange(0, 7).Draw(s.t, "dead letter") {
	case 0:
		q.DeadLetter.Discard = true
	case 1: // the parking queue
	case 2, 3:
		q.DeadLetter.RoutingKey = one(s.t, "dead-letter queue", append([]string{"missing"}, modelQueues...))
	default:
		q.DeadLetter.Exchange = one(s.t, "dead-letter exchange", append([]string{"missing"}, modelExchanges[:4]...))
		q.DeadLetter.RoutingKey = one(s.t, "dead-letter key", modelKeys)
	}
	if q.Transient { // messages that expire in two shards at one instant would arrive in any order
		q.DeadLetter = bourse.DeadLetter{Discard: rapid.Bool().Draw(s.t, "discard")}
		q.MaxRetries = bourse.NoLimit
	}
	s.limit(&q)
	s.straighten(&q)
	return q
}

func (s *sequence) binding() bourse.Binding {
	if rapid.IntRange(0, 4).Draw(s.t, "wide") == 0 {
		return bourse.Binding{Exchange: "wide", Queue: one(s.t, "queue", []string{"a", "full", "memory"})}
	}
	d := bourse.Binding{Exchange: one(s.t, "exchange", modelExchanges)}
	if to := s.later(d.Exchange); d.Exchange == "hash" || len(to) == 0 || rapid.IntRange(0, 3).Draw(s.t, "target") > 0 {
		d.Queue = one(s.t, "queue", modelQueues)
	} else {
		d.Destination = one(s.t, "destination", to)
	}
	switch d.Exchange {
	case "headers":
		d.Headers = one(s.t, "criteria", []map[string]any{
			nil, {"h": 1}, {"h": 1, "g": nil}, {"h": 1, "g": "x", "x-match": "any"}, {"x-h": 1, "x-match": "any"},
			{"x-h": 1, "x-match": "all-with-x"}, {"x-h": 1, "h": "1", "x-match": "any-with-x"},
		})
	case "hash":
		d.Weight = one(s.t, "weight", []int{0, 1, 3, -1})
	default:
		d.Key = one(s.t, "key", modelPatterns)
	}
	return d
}

func (s *sequence) message() bourse.Message {
	s.sent++
	m := bourse.Message{
		Exchange:   one(s.t, "exchange", append([]string{"", "", "", "", "missing", "wide"}, modelExchanges...)),
		RoutingKey: one(s.t, "key", modelKeys), Mandatory: rapid.Bool().Draw(s.t, "mandatory"),
		Priority: one(s.t, "priority", []uint8{0, 1, 2, 255}), Body: []byte(strconv.Itoa(s.sent)),
		GroupID: one(s.t, "group", []string{"", "", "g", "h"}),
		Headers: one(s.t, "headers", []map[string]any{nil, {"h": 1}, {"h": 1.0, "g": "x"}, {"h": "1"}, {"x-h": 1}}),
	}
	if m.Exchange == "" {
		m.RoutingKey = one(s.t, "key", append([]string{"x"}, allQueues...))
	}
	m.TTL = one(s.t, "ttl", []time.Duration{0, 0, 0, bourse.NoWait, 10 * time.Second})
	switch rapid.IntRange(0, 9).Draw(s.t, "delay") {
	case 0:
		m.Delay = one(s.t, "delay", []time.Duration{time.Second, time.Minute})
	case 1:
		m.DeliverAt = s.clock.Now().Add(one(s.t, "deliver in", []time.Duration{-time.Second, 4 * time.Second}))
	}
	if m.Exchange == "" && m.RoutingKey != "memory" { // see queue for why nothing dies there
		m.MaxRetries = one(s.t, "own retries", []int{0, 0, 0, bourse.NoRetry, bourse.NoLimit, 3})
		m.Retry = one(s.t, "own backoff", []*bourse.Backoff{nil, nil, {}, {Min: 2 * time.Second, Max: 5 * time.Second}})
	}
	m.Timestamp = one(s.t, "timestamp", []time.Time{{}, time.Unix(1, 0)})
	if m.Exchange != "hash" { // where it must be seen to arrive
		m.ID = one(s.t, "id", []string{"", "", "x", "y", "z", "u", "v"})
	}
	if rapid.IntRange(0, 9).Draw(s.t, "large") == 0 {
		m.Body = append(m.Body, make([]byte, largeBody)...)
		// A huge message is sent only where it is refused, so that it cannot reach a limited queue as a dead letter.
		if q := s.ref.queue(m.RoutingKey); m.Exchange == "" && q != nil && q.MaxBytes > 0 && rapid.Bool().Draw(s.t, "huge") {
			m.Body = append(m.Body, make([]byte, hugeBody)...)
		}
	}
	return m
}

// operation draws one operation, and applies it to the broker and to the reference.
func (s *sequence) operation() {
	pass := func() {
		s.pass(one(s.t, "time", []time.Duration{time.Second, 3 * time.Second, 10 * time.Second, time.Minute, time.Hour}))
	}
	ops := []func(){
		s.publish, s.publish, s.publish, s.publish, s.publishBatch, s.subscribe, s.closeSubscription, s.take, s.take, s.take, s.settle,
		s.settle, s.settle, s.settle, s.ackUpTo, s.get, s.get, s.purge, s.amend, s.amend, pass, pass, s.restart, s.crash,
		func() { s.declare(s.binding()) }, func() { s.declare(s.binding()) }, func() {
			s.declare(s.queue(one(s.t, "queue", allQueues)))
		},
		func() { s.declare(s.exchange(one(s.t, "exchange", modelExchanges))) }, s.remove, s.update,
		s.publishAtomic, s.ackAndPublish, s.ackAndPublish,
		s.pause, s.plan, s.giveUp, s.flood, s.submit, s.submit, s.saveProgress, s.saveProgress, s.controlGroup, s.controlGroup,
	}
	ops[rapid.IntRange(0, len(ops)-1).Draw(s.t, "operation")]()
}

// same compares what a call returned with the sentinel that the reference expects; nil is success.
func (s *sequence) same(err, want error, format string, args ...any) {
	if want == nil {
		require.NoError(s.t, err, format, args)
		return
	}
	require.ErrorIs(s.t, err, want, format, args)
}

func (s *sequence) declare(ds ...bourse.Declaration) {
	want := s.ref.declare(ds)
	s.same(s.b.Declare(ctx, ds...), want, "declare %+v", ds)
	if want == nil {
		require.NoError(s.t, s.b.CheckContext(ctx, ds...))
	}
}

func (s *sequence) update() {
	q := s.queue(one(s.t, "queue", allQueues))
	s.keepKind(&q)
	s.same(s.b.Update(ctx, q), s.ref.update(q), "update %+v", q)
}

func (s *sequence) remove() {
	var d bourse.Declaration
	switch rapid.IntRange(0, 4).Draw(s.t, "kind") {
	case 0:
		d = bourse.Queue{Name: s.removable()}
	case 1:
		d = bourse.Exchange{Name: one(s.t, "exchange", modelExchanges)}
	default:
		d = s.binding()
		if all := s.ref.bindings; len(all) > 0 {
			d = one(s.t, "binding", all)
		}
	}
	only := bourse.DeleteOnly{IfUnused: rapid.Bool().Draw(s.t, "if unused"), IfEmpty: rapid.Bool().Draw(s.t, "if empty")}
	s.same(s.b.DeleteIf(ctx, only, d), s.ref.remove(only, d), "delete %+v %+v", only, d)
}

// removable draws a queue to delete. It avoids a queue with several blocked publishes that would be routed elsewhere, since their order is
// unspecified.
func (s *sequence) removable() string {
	name := one(s.t, "queue", allQueues)
	if q := s.ref.queue(name); q != nil && len(q.line) > 1 {
		return "missing"
	}
	return name
}

func (s *sequence) publish() {
	m := s.message()
	if len(s.deliveries) > 0 && rapid.IntRange(0, 5).Draw(s.t, "again") == 0 {
		m = s.again(one(s.t, "delivery", s.deliveries).Message)
		if m.Exchange == "hash" {
			m.Exchange = "" // it has an id, so it may not be seen to arrive
		}
	}
	shares := s.ref.shares()
	if m.Exchange == "hash" {
		m.TTL = 0
		// A message that leaves its queue at once arrives elsewhere, which hides the queue that the hash chose.
		if slices.ContainsFunc(shares, func(name string) bool {
			q := s.ref.queue(name)
			return q.limited() || q.TTL == bourse.NoWait
		}) {
			m.Exchange = "direct"
		}
	}
	routed, want := s.ref.route(m.Exchange, m.RoutingKey, m.Headers)
	if m.Exchange != "hash" || want != nil || len(shares) == 0 {
		s.send(m, s.ref.publish(m, routed, want))
		return
	}
	// The hash chooses one of the bound queues, and always the same for the same key and bindings.
	before := s.arrived()
	require.NoError(s.t, s.b.Publish(ctx, m))
	var chosen []string
	for name, n := range s.arrived() {
		if n != before[name] {
			require.Equal(s.t, before[name]+1, n)
			chosen = append(chosen, name)
		}
	}
	require.Len(s.t, chosen, 1)
	require.Contains(s.t, shares, chosen[0])
	state := fmt.Sprint(m.RoutingKey, s.ref.hashBindings())
	if had, ok := s.chosen[state]; ok {
		require.Equal(s.t, had, chosen[0])
	}
	s.chosen[state] = chosen[0]
	p := s.ref.publish(m, []*refQueue{s.ref.queue(chosen[0])}, nil)
	require.True(s.t, p.known && p.err == nil)
}

// arrived is how many messages have come to each queue.
func (s *sequence) arrived() map[string]uint64 {
	n := map[string]uint64{}
	for _, q := range inspect.Stats(s.t, s.b).Queues {
		n[q.Name] = q.Enqueued
	}
	return n
}

func (s *sequence) publishBatch() {
	var ms []bourse.Message
	var wants []error
	for range rapid.IntRange(1, 5).Draw(s.t, "batch") {
		m := s.message()
		if m.Exchange == "hash" {
			m.Exchange = "" // several at once do not tell its choice
		}
		routed, want := s.ref.route(m.Exchange, m.RoutingKey, m.Headers)
		if slices.ContainsFunc(routed, func(q *refQueue) bool { return q.Overflow == bourse.Block }) {
			continue // it could wait, and the batch with it
		}
		wants = append(wants, s.ref.publish(m, routed, want).err)
		ms = append(ms, m)
		if len(s.ref.dead) > 0 {
			break // it may arrive where it goes before or behind the next message of the batch
		}
	}
	err := s.b.PublishBatch(ctx, ms)
	var batch *bourse.BatchError
	if !errors.As(err, &batch) {
		require.NoError(s.t, err)
		batch = &bourse.BatchError{Errs: make([]error, len(ms))}
	}
	for i, want := range wants {
		s.same(batch.Errs[i], want, "message %d", i)
	}
}

func (s *sequence) subscribe() {
	name, prefetch := one(s.t, "queue", somewhere), rapid.IntRange(0, 4).Draw(s.t, "prefetch")
	opts := bourse.SubscribeOptions{
		Prefetch: prefetch, Priority: one(s.t, "priority", []int{0, 0, 0, 1, -1}), AutoAck: rapid.IntRange(0, 4).Draw(s.t, "auto") == 0,
	}
	sub, err := s.b.Subscribe(ctx, name, opts)
	n, want := s.ref.subscribe(name, opts)
	s.same(err, want, "subscribe to %s", name)
	if err == nil {
		s.subs[n] = sub
	}
}

// consumer draws one of the consumers that the sequence has opened and not closed.
func (s *sequence) consumer() (int, bool) {
	if len(s.subs) == 0 {
		return 0, false
	}
	all := slices.Sorted(maps.Keys(s.subs))
	return one(s.t, "consumer", all), true
}

func (s *sequence) closeSubscription() {
	if n, ok := s.consumer(); ok {
		require.NoError(s.t, s.subs[n].Close())
		s.ref.closeConsumer(n)
		delete(s.subs, n)
	}
}

func (s *sequence) take() {
	n, ok := s.consumer()
	if !ok {
		return
	}
	c := s.ref.consumers[n]
	// Who acks by itself, or hands a message back, gets more meanwhile.
	if limit := rapid.IntRange(0, 3).Draw(s.t, "limit"); limit > 1 && !c.auto && !slices.ContainsFunc(c.buffer, s.ref.isStale) {
		s.takeBatch(n, limit)
		return
	}
	d, err := s.subs[n].Next(&lookContext{Context: ctx})
	if c.ended == nil && len(c.buffer) > 0 && s.ref.isStale(c.buffer[0]) {
		require.ErrorIs(s.t, err, context.Canceled, "a message beyond its TTL")
		s.ref.handBack(c)
		return
	}
	want, wantErr := s.ref.next(n)
	if wantErr == nil && want == nil {
		require.Error(s.t, err, "delivery of nothing")
		s.ref.regain(c)
		return
	}
	s.same(err, wantErr, "next")
	if err == nil {
		s.delivered(d, want)
		s.deliveries = append(s.deliveries, held{d, c})
	}
}

func (s *sequence) takeBatch(n, limit int) {
	ds, err := s.subs[n].NextBatch(&lookContext{Context: ctx}, limit)
	for i := range limit {
		want, wantErr := s.ref.next(n)
		switch {
		case want != nil:
			require.Less(s.t, i, len(ds))
			s.delivered(ds[i], want)
			s.deliveries = append(s.deliveries, held{ds[i], s.ref.consumers[n]})
			continue
		case wantErr != nil:
			require.ErrorIs(s.t, err, wantErr)
		case i == 0:
			require.Error(s.t, err)
			s.ref.regain(s.ref.consumers[n])
		}
		require.Len(s.t, ds, i)
		return
	}
	require.NoError(s.t, err)
	require.Len(s.t, ds, limit)
}

func (s *sequence) get() {
	name := one(s.t, "queue", somewhere)
	d, err := s.b.Get(ctx, name)
	want, c, wantErr := s.ref.get(name)
	s.same(err, wantErr, "get from %s", name)
	if err == nil {
		s.delivered(d, want)
		s.deliveries = append(s.deliveries, held{d, c})
	}
}

func (s *sequence) delivered(d *bourse.Delivery, want *refDelivery) {
	type view struct {
		body, exchange, key, deaths string
		group                       string
		priority                    uint8
		ttl                         time.Duration
		at                          int64
		tag                         uint64
		deliveries, failures        int
	}
	have := view{string(d.Body), d.Exchange, d.RoutingKey, "", d.GroupID, d.Priority, d.TTL, d.DeliverAt.UnixNano(), d.Tag,
		d.Deliveries, d.Failures}
	for _, x := range d.Deaths {
		have.deaths += fmt.Sprintf("%s/%s/%d/%d/%v ", x.Queue, x.Reason, x.Count, x.Failures, x.TTL)
	}
	m := want.m
	if m.made != nil {
		*m.made = d.ID
	}
	require.Equal(s.t, view{string(m.Body), m.Exchange, m.RoutingKey, m.history(), m.GroupID, m.Priority, m.TTL,
		m.DeliverAt.UnixNano(), want.tag, want.deliveries,
		want.failures}, have)
	require.True(s.t, want.deadline.Equal(d.Deadline()), "deadline")
	require.True(s.t, want.arrived.Equal(d.EnqueuedAt), "arrival")
	require.Len(s.t, d.Headers, len(m.Headers))
	s.seen(d, want.consumer.q)
	require.Equal(s.t, want.consumer.epoch, d.Epoch())
	s.compareJob(d, want)
}

func (s *sequence) settle() {
	if len(s.deliveries) == 0 {
		return
	}
	i := rapid.IntRange(0, len(s.deliveries)-1).Draw(s.t, "delivery")
	d := s.deliveries[i]
	if rapid.IntRange(0, 5).Draw(s.t, "forget") > 0 { // else it may be settled again
		s.deliveries = append(s.deliveries[:i:i], s.deliveries[i+1:]...)
	}
	pause := one(s.t, "pause", []time.Duration{0, time.Second, 10 * time.Second})
	settlements := []struct {
		name string
		call func() error
	}{
		{"ack", d.Ack}, {"ack", func() error { return d.AckSync(ctx) }}, {"nack", d.Nack}, {"nack", d.Nack},
		{"after", func() error { return d.NackAfter(pause) }}, {"reject", func() error { return d.Reject("no") }},
		{"done", func() error { return s.done(d) }}, {"done", func() error { return s.done(d) }},
		{"release", func() error { return d.Release(pause) }}, {"extend", func() error { return d.Extend(pause + time.Second) }},
	}
	v := settlements[rapid.IntRange(0, len(settlements)-1).Draw(s.t, "how")]
	err := v.call()
	want := s.ref.settle(d.consumer, d.Tag, v.name, pause)
	s.same(err, want, "%s tag %d of %s", v.name, d.Tag, d.Queue)
	if v.name == "done" && want == nil {
		d.consumer.q.record(d.ID, s.clock.Now())
	}
}

func (s *sequence) ackUpTo() {
	n, ok := s.consumer()
	if !ok {
		return
	}
	tag := uint64(rapid.IntRange(0, 6).Draw(s.t, "tag"))
	s.same(s.subs[n].AckUpTo(tag), s.ref.ackUpTo(n, tag), "ack up to %d", tag)
}

func (s *sequence) pause() {
	name := one(s.t, "queue", allQueues)
	if rapid.IntRange(0, 2).Draw(s.t, "resume") > 0 {
		s.same(s.b.Resume(ctx, name), s.ref.pause(name, false), "resume %s", name)
	} else {
		s.same(s.b.Pause(ctx, name), s.ref.pause(name, true), "pause %s", name)
	}
}

func (s *sequence) purge() {
	name := one(s.t, "queue", allQueues)
	n, err := s.b.Purge(ctx, name)
	count, want := s.ref.purge(name)
	s.same(err, want, "purge %s", name)
	require.Equal(s.t, count, n)
}

// pass advances the clock, and takes the broker and the reference from one due timer to the next.
func (s *sequence) pass(d time.Duration) {
	limit := s.clock.Now().Add(d)
	for brokertest.Step(s.clock, limit) {
		barrier(s.t, s.b, s.clock)
	}
	s.ref.pass(limit)
}

func (s *sequence) restart() {
	require.NoError(s.t, s.b.Close())
	s.closed()
	s.reopened(false)
}

// crash makes no suspects, since their waits are a hash that the reference would have to share. semantics_crashes_test.go has them.
func (s *sequence) crash() {
	if s.ref.crashMakesSuspects() {
		s.restart()
		return
	}
	fs := crashed(s.fs)
	require.NoError(s.t, s.b.Close()) // the old broker keeps running, on a file system that is no longer used
	s.closed()
	s.fs = fs
	s.reopened(true)
}

func (s *sequence) reopened(lost bool) {
	// Time passes only if there were no unacked deliveries, since it is unspecified whether their deadline or the new session ends them
	// first.
	if down := one(s.t, "down", []time.Duration{0, 0, time.Minute, 50 * time.Minute, 9 * time.Hour}); !s.ref.hasUnacked() {
		brokertest.Step(s.clock, s.clock.Now().Add(down))
	}
	s.openBroker()
	s.subs = map[int]*bourse.Subscription{}
	s.deliveries = nil
	s.ref.reopen(lost)
}

// compare waits until the broker is idle, and compares all that Stats shows.
func (s *sequence) compare() {
	barrier(s.t, s.b, s.clock)
	s.ref.rests()
	s.heard()
	s.compareSchedules()
	s.activity()
	st := inspect.Stats(s.t, s.b)
	var have []bourse.QueueStats
	references := 0
	for _, q := range st.Queues {
		s.epochOf(&q)
		q.Bytes = 0
		q.LengthBytes = 0
		q.Oldest = 0
		q.Lag = 0
		q.IDs = 0
		q.InboxIDs = 0
		s.compareGroups(&q)
		have = append(have, q)
		if q.Name != "memory" {
			references += q.Ready + q.Unacked + q.Delayed + q.Dying
		}
	}
	require.Equal(s.t, s.ref.stats(), have)
	require.EqualValues(s.t, references, st.Storage.References, "references into the log")
	require.Equal(s.t, len(s.waiting), st.Pending)
	s.align()
}

// Goal: no part of the public API escapes TestModelAPI unnoticed. Method: each exported method of Broker, Delivery and Subscription is
// called in a file of the model, and each exported field of what is declared or published is set in one, or it is on the list below
// with its reason. A field or a method that is new fails here until the model draws it.

// undrawn is what the model does not draw, and why.
var undrawn = map[string]string{
	"Backoff.Jitter":                 "the jitter is a hash that the reference would have to share: semantics_retry_test.go",
	"Message.Transient":              "a queue with an overlay is two queues: semantics_transient_test.go has a model of the two as one",
	"Broker.Backup":                  "backup_test.go compares whole states",
	"Broker.Compact":                 "compact_test.go has it beside publishers, internal/test/suites each call under it failing",
	"Broker.Enqueue":                 "it is Publish with a name for a key: publish_test.go",
	"Broker.Browse":                  "browsed calls it",
	"Broker.QueueStatsContext":       "Stats is compared, and has the same source",
	"Broker.Status":                  "it only looks: status_test.go here and in the machine",
	"Queue.Status":                   "likewise",
	"Delivery.SetResult":             "likewise",
	"Broker.Wait":                    "it is Status once that is final: internal/test/jobtest, wait_test.go",
	"Broker.Job":                     "package jobs",
	"Broker.Jobs":                    "package jobs draws it",
	"Broker.EraseJob":                "package jobs draws it",
	"Broker.EraseHistory":            "package jobs draws it",
	"Broker.Reschedule":              "the model of the machine draws its command; semantics_reschedule_test.go",
	"Broker.PauseSchedule":           "it changes no message: semantics_schedule_control_test.go",
	"Broker.ResumeSchedule":          "as Broker.PauseSchedule",
	"Broker.RunSchedule":             "it is a Publish: semantics_schedule_control_test.go",
	"Schedule.SkipIfUnfinished":      "it needs Queue.Status: semantics_schedule_control_test.go",
	"Broker.Abort":                   "it is Cancel by id, with a word to the handler: status_test.go",
	"Broker.AbortMessage":            "Abort calls it",
	"Broker.ActivityContext":         "it only looks: activity_test.go",
	"Broker.Arrivals":                "it only looks: arrivals_test.go",
	"Broker.DeadLetterQueuesContext": "it only looks: locator_test.go",
	"Broker.DeclarationsContext":     "likewise",
	"Broker.Peek":                    "likewise",
	"Broker.Mark":                    "it only looks: the tests of package admin",
	"BrowseOptions.Since":            "likewise",
	"ReplayOptions.Only":             "it is a Filter for one message: the tests of package admin",
	"Delivery.Suspended":             "only package durable suspends a job: its tests, and package jobtest",
	"ReplayOptions.RunOrphans":       "it concerns the dead letters of flows: the tests of flows",
	"Broker.Clock":                   "it returns Options.Clock",
	"Broker.Reconcile":               "it is Declare, Update and Delete in one step: reconcile_test.go compares it with those",
	"Broker.Shutdown":                "it is about handlers: close_test.go",
	"Broker.Work":                    "handlers run beside the model: worker_test.go",
	"Broker.WorkQueues":              "likewise: internal/test/jobtest",
	"Broker.StartWorkQueues":         "likewise",
	"Broker.WorkOne":                 "likewise",
	"Message.Timeout":                "only Work acts on it: handler_timeout_test.go",
	"Broker.StartWork":               "likewise",
	"Broker.Health":                  "it changes nothing, and is about the process and its peers: broker_test.go of the root",
	"Delivery.Redelivered":           "it is Deliveries, which is compared",
	"Subscription.All":               "it calls Next: example_consume_test.go",
	"Subscription.ID":                "a name without meaning",
	"Subscription.Done":              "it ends as Next does: close_test.go",
	"Subscription.Drain":             "it waits for settlements that the model gives one after the other: close_test.go",
	"Subscription.Err":               "it ends as Next does: close_test.go",
	"BrowseOptions.After":            "semantics_browse_test.go",
	"BrowseOptions.Limit":            "semantics_browse_test.go",
	"BrowseOptions.States":           "semantics_browse_test.go",
	"ReplayOptions.Filter":           "a function: semantics_replay_test.go",
	"ReplayOptions.Rate":             "it waits for a clock that nobody moves: semantics_replay_test.go",
	"Queue.Expires":                  "the model's own calls would restart the timer: semantics_queue_expiry_test.go",
	"Queue.AutoDelete":               "semantics_queue_expiry_test.go",
	"Queue.AtomicSet":                "without effect in one process: TestSemantics in replicate",
	"Queue.Shards":                   "it is several queues of the model behind one name: sharded_queue_test.go, internal/test/jobtest",
	"Queue.Exclusive":                "the model has one broker: queue_lifecycle_test.go",
	"Options.Dir":                    "the model has an engine in memory",
	"Options.InMemory":               "the model has an engine in memory",
	"Options.DirWait":                "the model has no directory: directory_lock_test.go",
	"Options.Offsite":                "the model has no directory: internal/test/offsite",
	"Options.Preallocate":            "without effect with an engine",
	"Options.MinFreeDisk":            "without effect with an engine: min_free_disk_test.go",
	"Options.MemoryLimit":            "memory_limit_test.go",
	"Options.Logger":                 "nothing to compare",
	"Options.MaxPending":             "backpressure_test.go",
	"Broker.Disconnect":              "package remote",
	"Broker.CancelRemoval":           "the model is one process: cluster_members_test.go",
	"Broker.RemoveNode":              "the model is one process: cluster_members_test.go",
	"Queue.Replicas":                 "the model is one process: replicate/test/internal/cluster/placed_test.go",
	"Broker.Rebalance":               "the model is one process: replicate/test/internal/cluster/placed_test.go",
	"Broker.PauseMoves":              "the model is one process: replicate/test/internal/cluster/placed_test.go",
	"Broker.PlanRevival":             "the model is one process: replicate/test/internal/cluster/revive_test.go",
	"Broker.Revive":                  "the model is one process: replicate/test/internal/cluster/revive_test.go",
	"Broker.ReserveStop":             "the model is one process: replicate/test/internal/cluster/stop_test.go",
	"Broker.SetVoters":               "the model is one process: cluster_members_test.go",
	"Options.MaxPendingBytes":        "backpressure_test.go",
	"Options.MaxBodyBytes":           "validation_test.go",
	"Options.MaxQueues":              "validation_test.go",
	"Options.MaxBindings":            "validation_test.go",
	"Options.MaxSchedules":           "validation_test.go",

	"Broker.CurrentStats":        "for package amqp: internal/test/jobtest, amqp_features_test.go",
	"Subscription.SetPrefetch":   "likewise",
	"SubscribeOptions.Exclusive": "likewise",
	"Queue.DeleteOnCancel":       "likewise",
	"Queue.AllowGet":             "likewise",
	"Queue.Note":                 "likewise",
	"DeadLetter.EmptyKey":        "likewise",
	"DeadLetter.DefaultExchange": "likewise",
	"Message.Properties":         "likewise",
	"Message.MoreKeys":           "likewise",
	"Exchange.AutoDelete":        "likewise",
	"Exchange.Internal":          "likewise",
	"Exchange.Transient":         "likewise",
	"Exchange.Note":              "likewise",
	"Binding.Note":               "likewise",
	"Broker.TryPublish":          "likewise",
	"Broker.AwaitRoom":           "likewise",

	"Exchange.HashHeader":          "internal/test/jobtest/rabbitmqsettings.go, and the tests of package amqp",
	"Exchange.HashProperty":        "likewise",
	"Exchange.Delayed":             "likewise",
	"Binding.WeightFactor":         "likewise",
	"Queue.StrictLimits":           "the reference model of internal/machine draws it",
	"Queue.ZeroMessages":           "likewise",
	"Queue.ZeroBytes":              "likewise",
	"Queue.DeadLetterRefused":      "likewise",
	"Queue.QuorumPriorities":       "likewise",
	"Queue.History":                "package jobs draws it",
	"Queue.MaxCrashes":             "semantics_crashes_test.go, and TestContainmentIsDeterministic of internal/machine",
	"Queue.TTLGeneration":          "jobtest/rabbitmqsettings.go, and the reference model of internal/machine",
	"DeadLetter.DiscardUnroutable": "jobtest/deadletters.go",
}

func TestModelDrawsAll(t *testing.T) {
	used := modelNames(t)
	known := map[string]bool{}
	check := func(name, member string) {
		known[name] = true
		// remote/contextforms_test.go compares the forms with a context with their methods.
		listed := undrawn[name] != "" || undrawn[strings.TrimSuffix(name, "Context")] != ""
		if !used[member] && !used[strings.TrimSuffix(member, "Context")] && !listed {
			t.Errorf("%s is not drawn by the model: draw it in TestModelAPI, or put it on the list with the reason", name)
		}
	}
	for _, v := range []any{&bourse.Broker{}, &bourse.Delivery{}, &bourse.Subscription{}} {
		typ := reflect.TypeOf(v)
		for i := range typ.NumMethod() {
			check(typ.Elem().Name()+"."+typ.Method(i).Name, "."+typ.Method(i).Name)
		}
	}
	for _, v := range []any{
		bourse.Queue{}, bourse.Fairness{}, bourse.Backoff{}, bourse.DeadLetter{}, bourse.Dedup{}, bourse.InboxMemory{}, bourse.Message{},
		bourse.Exchange{}, bourse.Binding{}, bourse.Schedule{}, bourse.SubscribeOptions{}, bourse.DeleteOnly{}, bourse.ReplayOptions{},
		bourse.BrowseOptions{}, bourse.Options{},
	} {
		typ := reflect.TypeOf(v)
		for i := range typ.NumField() {
			if f := typ.Field(i); f.IsExported() {
				check(typ.Name()+"."+f.Name, typ.Name()+"."+f.Name)
			}
		}
	}
	for name := range undrawn {
		require.True(t, known[name], "%s is on the list, and does not exist", name)
	}
}

// drawnAs maps the model's variable names to the types that they hold.
var drawnAs = map[string]string{"q": "Queue", "m": "Message", "d": "Binding", "x": "Schedule"}

// set records the fields that a composite literal sets. A nested literal without a type has the element type of its parent.
func set(used map[string]bool, n *ast.CompositeLit, of string) {
	elements := ""
	switch typ := n.Type.(type) {
	case *ast.SelectorExpr:
		of = typ.Sel.Name
	case *ast.ArrayType:
		if e, ok := typ.Elt.(*ast.SelectorExpr); ok {
			elements = e.Sel.Name
		}
	}
	for _, e := range n.Elts {
		switch e := e.(type) {
		case *ast.KeyValueExpr:
			if key, ok := e.Key.(*ast.Ident); ok {
				used[of+"."+key.Name] = true
			}
		case *ast.CompositeLit:
			if e.Type == nil {
				set(used, e, elements)
			}
		}
	}
}

// modelNames is what the files of the model name: a method as .Name, and a field as Type.Name where it is set, in a literal or by an
// assignment.
func modelNames(t *testing.T) map[string]bool {
	files, err := filepath.Glob("model_*_test.go")
	require.NoError(t, err)
	used := map[string]bool{}
	for _, name := range append(files, "model_test.go") {
		f, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		require.NoError(t, err)
		ast.Inspect(f, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.SelectorExpr:
				used["."+n.Sel.Name] = true
			case *ast.CompositeLit:
				set(used, n, "")
			case *ast.AssignStmt:
				for _, to := range n.Lhs {
					s, ok := to.(*ast.SelectorExpr)
					if !ok {
						continue
					}
					switch of := s.X.(type) {
					case *ast.Ident:
						used[drawnAs[of.Name]+"."+s.Sel.Name] = true
					case *ast.SelectorExpr:
						used[of.Sel.Name+"."+s.Sel.Name] = true
					}
				}
			}
			return true
		})
	}
	return used
}
