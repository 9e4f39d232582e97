package cluster

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// Goal: in every state of a node, every method of Broker, Subscription and Delivery does one of these:
//
//  1. It gives the answer that one process would give, and has the same effect.
//  2. It waits until its context ends, and then says why.
//  3. It fails with an error that names the state.
//
// A call whose context has ended returns promptly in any case. It never reports "not found", an empty list or success for what the node
// does not know. Method: each call of truthcalls_test.go is made on a single process, and in each state of truthstates_test.go on a node
// with the same data. A call with a context is made again for each of cancellations. The calls of a state run side by side, each on a
// queue of its own. Afterwards the cluster recovers, and another node shows their effects.

func TestEveryCallTellsTheTruthInEveryState(t *testing.T) {
	t.Parallel()
	requireAllMethodsClassified(t)
	for name, calls := range roundsOfCalls() {
		var alone map[string]*cell
		testkit.InBubble(t, func(t *testing.T) { alone = callOneProcess(t, calls) })
		for _, state := range nodeStates {
			if calls[0].rule == endsBroker && !*long && (state.rare || calls[0].cancelled != nil && !state.noQuorum) {
				continue // a cluster for one call is expensive
			}
			simulateSample(t, 6, state.name+"/"+name, func(t *testing.T) { callNode(t, state, calls, alone) })
		}
	}
}

// methodsOfAPI returns the types of the methods that the test must cover, by names such as "Broker.Get".
func methodsOfAPI() map[string]reflect.Type {
	all := map[string]reflect.Type{}
	for _, v := range []any{new(bourse.Broker), new(bourse.Subscription), new(bourse.Delivery)} {
		for m := range reflect.TypeOf(v).Methods() {
			all[reflect.TypeOf(v).Elem().Name()+"."+m.Name] = m.Type
		}
	}
	return all
}

func requireAllMethodsClassified(t *testing.T) {
	var methods, classified []string
	for name := range methodsOfAPI() {
		methods = append(methods, name)
	}
	for _, c := range apiCalls {
		classified = append(classified, c.method)
	}
	require.ElementsMatch(t, methods, classified, "each method needs one row in apiCalls")
}

// roundsOfCalls groups the calls that can share a broker.
func roundsOfCalls() map[string][]apiCall {
	rounds := map[string][]apiCall{}
	for _, c := range apiCalls {
		for _, c := range withCancellations(c) {
			name := "calls"
			if c.rule == endsBroker {
				name = c.name()
			}
			rounds[name] = append(rounds[name], c)
		}
	}
	return rounds
}

// cancellation is a moment at which the context of a call is cancelled.
type cancellation struct {
	name  string
	after time.Duration
}

var cancellations = []cancellation{
	{name: "before", after: 0},
	{name: "in flight", after: 300 * time.Microsecond}, // less than a round trip
	{name: "soon", after: 200 * time.Millisecond},      // before any timeout of a node
}

// withCancellations returns a call, and its forms with a context that is cancelled.
func withCancellations(c apiCall) []apiCall {
	all := []apiCall{c}
	if !takesContext(c.method) {
		return all
	}
	for i := range cancellations {
		c.cancelled = &cancellations[i]
		if c.rule != endsBroker || c.cancelled.name == "soon" { // each of those needs a cluster of its own
			all = append(all, c)
		}
	}
	return all
}

// cell is one call in one state.
type cell struct {
	apiCall
	name  string
	queue string
	b     *bourse.Broker
	sub   *bourse.Subscription // of queue, if the call needs one; it has returned d, and has prefetched the job "second"
	d     *bourse.Delivery

	peer     uint64 // another member
	replicas int    // the default of the cluster

	returned chan struct{} // closed when the next three fields are set
	answer   string
	err      error
	took     time.Duration

	before, after queueContent // only for the single process
}

// cellsOf returns a cell for each call, and three for a call that reads a queue.
func cellsOf(calls []apiCall) (cells []*cell) {
	for _, c := range calls {
		if !c.shared {
			cells = append(cells, &cell{apiCall: c, name: c.name(), queue: c.name()})
			continue
		}
		for _, queue := range []string{newQueue, changedQueue, deletedQueue} {
			cells = append(cells, &cell{apiCall: c, name: c.name() + " of a " + queue + " queue", queue: queue})
		}
	}
	return cells
}

func (x *cell) subscribe(ctx context.Context) (err error) {
	x.sub, err = x.b.Subscribe(ctx, x.queue, bourse.SubscribeOptions{Prefetch: 2})
	if err == nil {
		x.d, err = x.sub.Next(ctx)
	}
	return err
}

func (x *cell) call(t *testing.T, timeout time.Duration) {
	defer close(x.returned)
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	switch {
	case x.cancelled == nil:
	case x.cancelled.after == 0:
		cancel()
	default:
		defer time.AfterFunc(x.cancelled.after, cancel).Stop()
	}
	began := time.Now()
	if x.subscribes() && x.sub == nil && x.rule != endsBroker { // a node that has just started has no subscription yet
		x.err = x.subscribe(ctx)
	}
	if x.err == nil {
		answer, err := x.do(ctx, x)
		x.answer = fmt.Sprint(answer)
		x.err = err
	}
	x.took = time.Since(began)
}

// longestWait is how long a call without a context may take. Check and Close wait for two thirds of a lease at most.
const longestWait = 10 * time.Second

// callAll makes the calls side by side, and returns the cells whose calls have returned.
func callAll(t *testing.T, cells []*cell, timeout time.Duration) []*cell {
	for _, x := range cells {
		x.returned = make(chan struct{})
		go x.call(t, timeout) // ends when the broker closes at the latest; the bubble waits for it
	}
	ctx, cancel := context.WithTimeout(t.Context(), timeout+longestWait)
	defer cancel()
	return slices.DeleteFunc(slices.Clone(cells), func(x *cell) bool {
		select {
		case <-x.returned:
		case <-ctx.Done():
		}
		select {
		case <-x.returned:
			return false
		default:
			t.Errorf("%s: does not return", x.name)
			return true
		}
	})
}

// callOneProcess returns the cells by their names.
func callOneProcess(t *testing.T, calls []apiCall) map[string]*cell {
	dir := dataDir(t)
	open := func() *bourse.Broker {
		b, err := bourse.NewBroker(t.Context(), bourse.Options{Dir: dir})
		require.NoError(t, err)
		t.Cleanup(func() { _ = b.Close() })
		return b
	}
	b, cells := open(), cellsOf(calls)
	for _, x := range cells {
		x.cancelled = nil // a node either gives the answer of an ordinary call, or gives up
	}
	fillEarly(t, b, cells)
	subscribeAll(t, b, cells)
	fillLate(t, b, cells)
	for _, x := range cells {
		x.before = contentOf(t, b, x.queue)
	}
	callAll(t, cells, longTimeout)
	require.NoError(t, b.Close())
	b = open()
	byName := map[string]*cell{}
	for _, x := range cells {
		x.after = contentOf(t, b, x.queue)
		if x.onlyInCluster {
			x.err = x.clusterErr
		} else if x.queue != deletedQueue && !errors.Is(x.err, x.fails) {
			t.Fatalf("%s: one process fails with %v, want %v", x.name, x.err, x.fails)
		}
		byName[x.name] = x
	}
	return byName
}

func callNode(t *testing.T, state nodeState, calls []apiCall, alone map[string]*cell) {
	cells := cellsOf(calls)
	s := newStage(t, &state, cells)
	state.enter(s)
	for _, x := range cells {
		x.b = s.subject.broker
		x.peer = s.peers[0].node.Node()
		x.replicas = s.base.Replicas
	}
	cells = callAll(t, cells, state.timeout())
	for _, x := range cells {
		if fault := state.judgeAnswer(x, alone[x.name]); fault != "" {
			t.Errorf("%s: %s: got %s after %v; one process: %s", x.name, fault, x.outcome(), x.took, alone[x.name].outcome())
		}
	}
	s.recover()
	together(len(cells), func(i int) {
		if fault := state.judgeEffect(t, s.peers[0].broker, cells[i], alone[cells[i].name]); fault != "" {
			t.Errorf("%s: %s", cells[i].name, fault)
		}
	})
}

func (x *cell) outcome() string {
	if x.err != nil {
		return fmt.Sprintf("the error %q", x.err)
	}
	return fmt.Sprintf("%q", x.answer)
}

// refusals are the errors that state a fact about the queues.
var refusals = []error{
	bourse.ErrNotFound, bourse.ErrNoExchange, bourse.ErrEmpty, bourse.ErrInvalid, bourse.ErrPrecondition, bourse.ErrUnroutable,
	bourse.ErrQueueGone, bourse.ErrNotWaiting,
}

func matchesAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}

func (x *cell) answersLike(alone *cell) bool {
	if x.err == nil || alone.err == nil {
		return x.err == nil && alone.err == nil && x.answer == alone.answer
	}
	return slices.ContainsFunc(refusals, func(r error) bool { return errors.Is(x.err, r) && errors.Is(alone.err, r) })
}

func takesContext(method string) bool {
	m := methodsOfAPI()[method]
	return m.NumIn() > 1 && m.In(1) == reflect.TypeFor[context.Context]()
}

// contextEnds returns how long the context of a call lasts.
func (s *nodeState) contextEnds(x *cell) time.Duration {
	if x.cancelled != nil {
		return x.cancelled.after
	}
	return s.timeout()
}

// timeToGiveUp is how long a call may go on after its context has ended.
func (s *nodeState) timeToGiveUp(x *cell) time.Duration {
	switch {
	case x.cancelled == nil:
	case x.rule == endsBroker: // the last acks get the time of an election, unless the quorum is known to be lost
		return (timing.ElectionRTT + 2) * defaultRTT
	case strings.Contains(x.method, "Work") && !s.waits: // it may have subscribed, and then its context only begins a graceful stop
		return longestWait
	}
	return defaultRTT // a step of the log
}

// judgeAnswer is the oracle. It returns what is wrong with the result of a call, or "".
func (s *nodeState) judgeAnswer(x, alone *cell) (fault string) {
	switch {
	case !takesContext(x.method) && x.took > longestWait:
		return "waits too long"
	case takesContext(x.method) && x.took > s.contextEnds(x)+s.timeToGiveUp(x):
		return "outlives its context"
	case x.cancelled != nil && errors.Is(x.err, context.Canceled):
		return unless(!matchesAny(x.err, refusals...) || matchesAny(x.err, x.alsoNames...), "is wrong")
	case x.rule == figures && errors.Is(x.err, errSaysStale):
		return unless(s.mayBeStale, "is stale without a reason")
	case x.rule == figures && x.err == nil && s.mustBeStale:
		return "does not say that it is stale"
	case x.answersLike(alone):
		return unless(x.rule != changes || !s.noQuorum, "answers what only a quorum can decide")
	case x.err == nil || matchesAny(x.err, refusals...) && !matchesAny(x.err, x.alsoNames...):
		return "is wrong"
	case x.rule == figures && !s.ends && (x.alwaysAnswers || !s.missesChanges && x.queue != deletedQueue):
		return "must answer without a quorum"
	case errors.Is(x.err, context.DeadlineExceeded) && !s.waits:
		return "waits in vain"
	case errors.Is(x.err, context.DeadlineExceeded):
		says := matchesAny(x.err, bourse.ErrNoQuorum, bourse.ErrUnknownOutcome) || matchesAny(x.err, x.alsoNames...)
		return unless(says, "does not say why it has waited")
	case x.rule == outlasts && !s.ends:
		return "does not outlast the outage"
	}
	return unless(matchesAny(x.err, s.names...) || len(s.names) > 0 && matchesAny(x.err, x.alsoNames...), "does not name the state")
}

func unless(ok bool, fault string) string {
	if ok {
		return ""
	}
	return fault
}

// judgeEffect returns what is wrong with the queue of a call after the cluster has recovered, or "". witness is another node.
func (s *nodeState) judgeEffect(t *testing.T, witness *bourse.Broker, x, alone *cell) (fault string) {
	want := alone.after
	switch {
	case x.rule == outlasts && x.sub != nil && x.err != nil && !s.ends:
		ctx, cancel := context.WithTimeout(t.Context(), longTimeout)
		defer cancel()
		_, err := x.sub.Next(ctx)
		return unless(err == nil, fmt.Sprint("does not deliver after the outage: ", err))
	case x.rule == changes && x.err != nil && !errors.Is(x.err, bourse.ErrUnknownOutcome):
		want = alone.before
	case x.err != nil, x.rule == settles && s.requeues, x.rule == endsBroker && x.d == nil:
		return ""
	case x.rule != changes && x.rule != settles && x.rule != endsBroker:
		return ""
	}
	got := contentOf(t, witness, x.queue)
	if s.requeues {
		got.failures = want.failures
	}
	return unless(got == want, fmt.Sprintf("got %s, but then the queue is %+v, want %+v", x.outcome(), got, want))
}

// queueContent is all that the calls change. It does not tell ready jobs from unacked ones.
type queueContent struct {
	declared, jobs, counters string
	failures                 int
}

func contentOf(t *testing.T, b *bourse.Broker, queue string) (c queueContent) {
	ctx, cancel := context.WithTimeout(t.Context(), longTimeout)
	defer cancel()
	stats, err := b.CurrentStats(ctx, queue)
	if err != nil {
		return queueContent{declared: fmt.Sprint(err)}
	}
	c.counters = fmt.Sprintf("acked %d, dead %d, paused %v", stats.Acked, stats.Dead, stats.Paused)
	q, queueErr := b.QueueContext(ctx, queue)
	_, exchangeErr := b.ExchangeContext(ctx, queue)
	groups, groupsErr := b.ConfiguredGroups(ctx, queue, "", 10)
	c.declared = fmt.Sprint(q.MaxRetries, exchangeErr == nil, len(groups), errors.Join(queueErr, groupsErr))
	var jobs []string
	for m, err := range b.Browse(ctx, queue, bourse.BrowseOptions{}) {
		if err != nil {
			return queueContent{jobs: err.Error()}
		}
		jobs = append(jobs, fmt.Sprintf("%s/%d/%d/%v", m.Body, m.Level, m.Progress.Done, m.State == bourse.StateDelayed))
		c.failures += m.Failures
	}
	slices.Sort(jobs)
	c.jobs = strings.Join(jobs, " ")
	return c
}

// These calls wait for a host in ways that the queues and subscriptions of the table do not reach.
func TestLessCommonCallsOfAProxyEndWithTheirContexts(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s, ctx := newStage(t, &nodeState{proxy: true}, nil), ctxOf(t)
		b := s.subject.broker
		s.ok(b.Declare(ctx, bourse.Queue{Name: "sharded", Shards: 2}, bourse.Queue{Name: "large"}, bourse.Queue{Name: "empty"}))
		s.settle(s.instances...)
		const size = 1_500_000 // a host sends at most two such bodies ahead
		for i := range 5 {
			s.ok(b.Publish(ctx, bourse.Message{RoutingKey: "large", ID: fmt.Sprint(i), Body: make([]byte, size)}))
		}
		large, err := b.Subscribe(ctx, "large", bourse.SubscribeOptions{})
		s.ok(err)
		cancelled, err := b.Subscribe(ctx, "empty", bourse.SubscribeOptions{})
		s.ok(err)
		s.ok(cancelled.Cancel(ctx))
		s.leadAt(s.peers[0], func(groupID uint64) bool { return groupID == 1 })
		passes(s.base.RTT)
		s.isolate(s.peers[1])

		const timeout = 100 * time.Millisecond
		var calls sync.WaitGroup
		for name, call := range map[string]func(context.Context) error{
			"Next of a large body":      func(ctx context.Context) error { return errorOf(large.Next(ctx)) },
			"NextBatch of large bodies": func(ctx context.Context) error { return errorOf(large.NextBatch(ctx, 2)) },
			"Get from shards":           func(ctx context.Context) error { return errorOf(b.Get(ctx, "sharded")) },
			"Drain after Cancel":        cancelled.Drain,
		} {
			calls.Go(func() {
				brief, cancel := context.WithTimeout(ctx, timeout)
				defer cancel()
				began := time.Now()
				err := call(brief)
				if took := time.Since(began); took > timeout+defaultRTT || !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("%s: got %v after %v", name, err, took)
				}
			})
		}
		calls.Wait()

		// No message was lost or moved, and a timeout that is shorter than a transfer does not start it again.
		testkit.NetworkOf(t).Heal()
		for i := range 5 {
			var d *bourse.Delivery
			until(t, "the message has arrived", func() bool {
				brief, cancel := context.WithTimeout(ctx, time.Microsecond)
				defer cancel()
				d, err = large.Next(brief)
				return err == nil
			})
			require.Equal(t, []any{fmt.Sprint(i), size, 0}, []any{d.ID, len(d.Body), d.Failures})
		}
	})
}
