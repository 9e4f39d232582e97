package remote_test

// Goal: every method that can wait for the network has a form with a context, and keeps to that context. Method: reflection calls each
// method of the API on a client whose server has gone silent, and reads the clock of the bubble. A new method is covered without a change
// of this test, and fails it if it waits without such a form.

import (
	"context"
	"io"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/remote"
)

// formWithContext names the forms that do not follow the rule of the suffix Context.
var formWithContext = map[string]string{"*bourse.Broker.Close": "Shutdown"}

var contextType, errorType = reflect.TypeFor[context.Context](), reflect.TypeFor[error]()

// apiValues returns a client, and a value of each other type whose methods can reach the server.
func (s *testServer) apiValues() []any {
	c := s.failingClient("c")
	brokertest.Send(s, s.b, "q", "job")
	d, err := c.Get(ctx, "q")
	require.NoError(s, err)
	inbox, err := c.InboxContext(ctx, "q")
	require.NoError(s, err)
	brokertest.Send(s, s.b, "other", "job")
	sub, err := c.Subscribe(ctx, "other", bourse.SubscribeOptions{Prefetch: 1, Priority: 1})
	require.NoError(s, err)
	brokertest.Next(s, sub) // an idle subscription would not wait
	return []any{c, d, inbox, sub}
}

// argumentsOf returns arguments that get a method past its validation.
func argumentsOf(method reflect.Type, ctx context.Context, d any) (args []reflect.Value) {
	handler := bourse.Handler(func(context.Context, *bourse.Delivery) error { return nil })
	samples := []any{ctx, d, handler, "q", 1, time.Second, map[string]int{"q": 1}, bourse.Message{RoutingKey: "q"}, bourse.Queue{Name: "q"},
		io.Discard}
	for i := range method.NumIn() {
		typ := method.In(i)
		if method.IsVariadic() && i == method.NumIn()-1 {
			typ = typ.Elem()
		}
		arg := reflect.Zero(typ)
		if at := slices.IndexFunc(samples, func(v any) bool { return reflect.TypeOf(v).AssignableTo(typ) }); at >= 0 {
			arg = reflect.ValueOf(samples[at])
		}
		args = append(args, arg)
	}
	return args
}

func TestEveryCallThatWaitsHasAFormWithAContext(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.opts.Lease = time.Hour
		q := bourse.Queue{Name: "q", Inbox: bourse.InboxMemory{Window: time.Hour}}
		s.start(q, bourse.Queue{Name: "other"})
		for i, sample := range s.apiValues() {
			typ := reflect.TypeOf(sample)
			for m := range typ.Methods() {
				name := typ.String() + "." + m.Name
				values := s.apiValues()
				method := reflect.ValueOf(values[i]).Method(m.Index)
				s.dropReplies.Store(true)
				done := make(chan []reflect.Value, 1)
				go func() { done <- method.Call(argumentsOf(method.Type(), s.within(time.Second), values[1])) }() // ends with Close
				var results []reflect.Value
				took := takes(func() {
					select {
					case results = <-done:
					case <-time.After(2 * time.Second):
					}
				})
				takesContext := m.Type.NumIn() > 1 && m.Type.In(1) == contextType
				if takesContext {
					assert.LessOrEqual(s, took, time.Second+byeTime, "%s does not keep to its context", name)
				} else if _, has := typ.MethodByName(m.Name + "Context"); took > 0 && !has && formWithContext[name] == "" {
					s.Errorf("%s waits for the server: add %sContext beside it", name, m.Name)
				}
				if plain, ok := strings.CutSuffix(m.Name, "Context"); ok {
					checkForm(s.T, typ, plain, m)
					if took > 0 && len(results) > 0 {
						err, _ := results[len(results)-1].Interface().(error)
						assert.ErrorIs(s, err, context.DeadlineExceeded, name)
					}
				}
				s.dropReplies.Store(false)
				s.cut(false)
				_ = values[0].(*bourse.Broker).Close() // it may have dropped a publish
				require.NoError(s, s.b.Delete(ctx, q))
				require.NoError(s, s.b.Declare(ctx, q))
			}
		}
	})
}

// checkForm checks that form takes a context and then the arguments of the method plain, if there is one, and returns an error last.
func checkForm(t *testing.T, typ reflect.Type, plain string, form reflect.Method) {
	if m, ok := typ.MethodByName(plain); ok {
		assert.Equal(t, slices.Insert(slices.Collect(m.Type.Ins()), 1, contextType), slices.Collect(form.Type.Ins()), form.Name)
	}
	assert.Equal(t, errorType, form.Type.Out(form.Type.NumOut()-1), form.Name)
}

// must returns v. It panics if there is an error.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func TestFormsWithAContextDoWhatTheirMethodsDo(t *testing.T) {
	inBubble(t, func(s *testServer) {
		q := bourse.Queue{Name: "q", Inbox: bourse.InboxMemory{Window: time.Hour}, DeadLetter: bourse.DeadLetter{RoutingKey: "dead"}}
		s.start(q, bourse.Queue{Name: "dead"}, bourse.Exchange{Name: "x"})
		for _, b := range []*bourse.Broker{s.b, s.client("c")} {
			limit := s.within(time.Hour)
			before := s.stats("q")
			brokertest.Send(s, b, "q", "1", "2", "3", "4", "5", "6", "7")
			var got []*bourse.Delivery
			for range 5 {
				got = append(got, must(b.Get(ctx, "q")))
			}
			sub := brokertest.Consume(s, b, "q", 2)
			require.NoError(s, sub.AckUpToContext(limit, brokertest.Next(s, sub).Tag))
			require.Len(s, must(b.ConsumersContext(limit, "q")), 1)
			require.NoError(s, sub.CloseContext(limit))
			err := got[0].AckContext(chans.Ended)
			require.ErrorIs(s, err, context.Canceled)
			require.NotErrorIs(s, err, bourse.ErrUnknownOutcome)
			require.NoError(s, got[0].ExtendContext(limit, 2*time.Hour))
			require.WithinDuration(s, time.Now().Add(2*time.Hour), got[0].Deadline(), time.Second)
			require.NoError(s, got[0].AckContext(limit))
			require.NoError(s, got[1].NackContext(limit))
			require.NoError(s, got[2].NackAfterContext(limit, time.Hour))
			require.NoError(s, got[3].RejectContext(limit, "no"))
			require.NoError(s, got[4].ReleaseContext(limit, time.Hour))
			brokertest.Elapse(time.Millisecond)

			after := must(b.QueueStatsContext(limit, "q"))
			require.Equal(s, s.stats("q"), after)
			require.Equal(s, []uint64{2, 3}, []uint64{after.Acked - before.Acked, after.Failed - before.Failed})
			require.Equal(s, before.Dead+1, after.Dead)
			require.Equal(s, 2, after.Delayed)
			require.Equal(s, inspect.Stats(s, s.b).Queues, must(b.StatsContext(limit)).Queues)
			require.Len(s, must(b.ActivityContext(limit, "q")).Queues, 1)
			require.Equal(s, inspect.Declarations(s, s.b), must(b.DeclarationsContext(limit)))
			require.Equal(s, inspect.DeadLetterQueues(s, s.b), must(b.DeadLetterQueuesContext(limit)))
			require.Equal(s, q.Inbox.Window, must(b.QueueContext(limit, "q")).Inbox.Window)
			require.Equal(s, "x", must(b.ExchangeContext(limit, "x")).Name)
			require.NotNil(s, must(b.InboxContext(limit, "q")))
			require.NoError(s, b.CheckContext(limit, q))
			_, err = b.QueueContext(limit, "none")
			require.ErrorIs(s, err, bourse.ErrNotFound)
			_, err = b.QueueStatsContext(limit, "none")
			require.ErrorIs(s, err, bourse.ErrNotFound)
			_, err = b.ExchangeContext(limit, "none")
			require.ErrorIs(s, err, bourse.ErrNoExchange)
			must(b.Purge(ctx, "q"))
		}

		c := s.client("c")
		brokertest.Send(s, c, "q", "job")
		d := must(c.Get(ctx, "q"))
		heal := s.cut(true)
		require.ErrorIs(s, d.AckContext(s.within(time.Second)), bourse.ErrUnknownOutcome)
		_, err := c.DeclarationsContext(s.within(time.Second))
		require.ErrorIs(s, err, remote.ErrDisconnected)
		heal()
		brokertest.Elapse(2 * time.Second)
		require.EqualValues(s, 5, s.stats("q").Acked, "the ack has stayed under way")
	})
}

// The broker of a server may itself be a client.
func TestAServerPassesOnThatItsBrokerDoesNotAnswer(t *testing.T) {
	b, outage := brokertest.WithOutage(brokertest.Open(t, bourse.Options{}, bourse.Queue{Name: "q"}))
	c := remotetest.Dial(t, remotetest.Serve(t, b, remote.ServerOptions{}))
	outage.Stats.Store(true)
	outage.Topology.Store(true)
	fails := func(_ any, err error) { assert.ErrorContains(t, err, brokertest.ErrUnanswered.Error()) }
	fails(c.StatsContext(ctx))
	fails(c.QueueStatsContext(ctx, "q"))
	fails(c.ActivityContext(ctx, "q"))
	fails(c.ConsumersContext(ctx, "q"))
	fails(c.DeclarationsContext(ctx))
	fails(c.Purge(ctx, "q")) // it may be exclusive to another client
	fails(nil, c.Delete(ctx, bourse.Queue{Name: "q"}))
}
