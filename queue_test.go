package bourse

import (
	"context"
	"fmt"
	"math"
	"reflect"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/storage"
)

// Goal: an exclusive queue belongs to the session that declared it, by SEMANTICS 6. Method: a broker beside the commands of another
// one, as a log with several proposers would bring them, and each call that a queue can be named in.

func TestSemanticsExclusive(t *testing.T) {
	ctx := context.Background()
	fs := &storage.MemFS{}
	start := func() *Broker {
		e, err := NewLocalEngine("data", LocalOptions{FS: fs})
		require.NoError(t, err)
		b, err := NewBroker(ctx, Options{Engine: e})
		require.NoError(t, err)
		require.NoError(t, b.Declare(ctx, Exchange{Name: "e", Kind: Fanout}, Queue{Name: "open", Transient: true}))
		return b
	}
	b := start()
	// stranger proposes what another broker would.
	stranger := func(encode func(dst []byte, at instant, session machine.SessionID) []byte) error {
		a, err := b.inner().Placement.First.Call(ctx, replica.Durably, func(dst []byte, at instant) []byte {
			return encode(dst, at, b.inner().Mode.Session()+2)
		})
		require.NoError(t, err)
		if a.Code == machine.AnswerError {
			return machine.DecodeError(a.Data)
		}
		require.Equal(t, machine.AnswerOK, a.Code)
		return nil
	}
	declares := func(declarations ...Declaration) error {
		ds, err := converted(declarations, machine.ValidateDeclarations)
		require.NoError(t, err)
		return stranger(func(dst []byte, at instant, session machine.SessionID) []byte {
			return machine.AppendDeclare(dst, at, session, machine.TopologyLimits{}, ds)
		})
	}
	mine := Queue{Name: "mine", Transient: true, Exclusive: true}
	theirs := Queue{Name: "theirs", Transient: true, Exclusive: true, Inbox: InboxMemory{Window: time.Hour}}
	require.NoError(t, b.Declare(ctx, mine, Binding{Exchange: "e", Queue: "mine"}))
	require.NoError(t, declares(theirs, Binding{Exchange: "e", Queue: "theirs"}))

	// The owner sees no difference, and declares it again.
	require.NoError(t, b.Declare(ctx, mine, Binding{Exchange: "e", Queue: "mine"}))
	require.NoError(t, declares(theirs))
	require.NoError(t, b.Check(mine))
	require.NoError(t, b.Publish(ctx, Message{Exchange: "e"}))
	require.NoError(t, b.Publish(ctx, Message{RoutingKey: "theirs", Mandatory: true}))
	d, err := b.Get(ctx, "mine")
	require.NoError(t, err)
	require.NoError(t, d.Ack())
	shared := mine
	shared.TTL = time.Hour
	require.NoError(t, b.Update(ctx, shared))
	require.NoError(t, b.Update(ctx, mine))
	_, err = b.Purge(ctx, "mine")
	require.NoError(t, err)

	var differs *PreconditionError
	require.ErrorAs(t, b.Declare(ctx, Queue{Name: "mine", Transient: true}), &differs)
	require.Equal(t, []FieldDiff{{Field: "Exclusive", Have: "true", Want: "false"}}, differs.Fields)

	// Others are locked out, whatever they want.
	for name, f := range map[string]func() error{
		"declare":            func() error { return b.Declare(ctx, theirs) },
		"declare, different": func() error { return b.Declare(ctx, Queue{Name: "theirs"}) },
		"check":              func() error { return b.Check(theirs) },
		"bind":               func() error { return b.Declare(ctx, Binding{Exchange: "e", Queue: "theirs", Key: "k"}) },
		"unbind":             func() error { return b.Delete(ctx, Binding{Exchange: "e", Queue: "theirs"}) },
		"update":             func() error { return b.Update(ctx, Queue{Name: "theirs", Transient: true, Exclusive: true}) },
		"delete":             func() error { return b.Delete(ctx, Queue{Name: "open"}, theirs) },
		"purge":              func() error { _, err := b.Purge(ctx, "theirs"); return err },
		"pause":              func() error { return b.Pause(ctx, "theirs") },
		"resume":             func() error { return b.Resume(ctx, "theirs") },
		"subscribe":          func() error { _, err := b.Subscribe(ctx, "theirs", SubscribeOptions{}); return err },
		"get":                func() error { _, err := b.Get(ctx, "theirs"); return err },
		"inbox":              func() error { _, err := b.Inbox("theirs"); return err },
		"find":               func() error { _, err := b.Find(ctx, "theirs", "id"); return err },
		"browse": func() error {
			for _, err := range b.Browse(ctx, "theirs", BrowseOptions{}) {
				return err
			}
			return nil
		},
		"work": func() error {
			return b.Work(ctx, "theirs", func(context.Context, *Delivery) error { return nil }, WorkOptions{})
		},
		"another's declare": func() error { return declares(mine) },
		"another's bind":    func() error { return declares(Binding{Exchange: "e", Queue: "mine", Key: "k"}) },
		"another's update": func() error {
			return stranger(func(dst []byte, at instant, session machine.SessionID) []byte {
				return machine.AppendUpdate(dst, at, session, shared.settings())
			})
		},
		"another's delete": func() error {
			return stranger(func(dst []byte, at instant, session machine.SessionID) []byte {
				return machine.AppendRemove(dst, at, session, 0, []machine.Declaration{machine.Settings{Name: "open"}, mine.settings()})
			})
		},
	} {
		require.ErrorIs(t, f(), ErrLocked, name)
	}
	require.ErrorContains(t, b.Declare(ctx, theirs), `queue "theirs": locked`)
	require.NoError(t, b.Check(mine, Queue{Name: "open", Transient: true}), "what was refused changed nothing")
	s, _ := b.QueueStats("theirs")
	require.Equal(t, 2, s.Ready)

	// With the declaration goes the lock: of another queue of that name somebody else is the owner.
	require.NoError(t, b.Delete(ctx, mine))
	require.NoError(t, declares(mine))
	require.ErrorIs(t, b.Declare(ctx, mine), ErrLocked)

	// The state with its owners comes through a checkpoint, and is gone with the session.
	var state []byte
	b.inner().Placement.First.Look(func(m *machine.Machine) { state = m.AppendTo(nil) })
	m, err := machine.DecodeMachine(state, func(Ref) {})
	require.NoError(t, err)
	def, _ := m.Topology.Queue("theirs")
	require.Equal(t, b.inner().Mode.Session()+2, m.Topology.Owner(def.ID))
	owned := 0
	for def := range m.Topology.Queues {
		if m.Topology.Owner(def.ID) != 0 {
			owned++
		}
	}
	require.Equal(t, 2, owned)
	require.NoError(t, b.Close())
	b = start()
	for _, q := range []Queue{mine, theirs} {
		require.ErrorIs(t, b.Check(q), ErrNotFound)
		require.NoError(t, b.Declare(ctx, q))
	}
	require.NoError(t, b.Close())
}

// Goal: a queue that ends is gone for whoever uses it, wherever its catalogue and its shard are led. Method: an engine with a log for each
// queue that loses one of both.

// deposed is an engine with a log for each queue whose catalogue another node leads while away is set.
type deposed struct {
	perQueue
	away atomic.Bool
}

func (e *deposed) Open(ctx context.Context, shard uint64, m Machine) (Log, error) {
	log, err := e.perQueue.Open(ctx, shard, m)
	if shard == 1 {
		log = deposedLog{log, &e.away}
	}
	return log, err
}

type deposedLog struct {
	Log
	away *atomic.Bool
}

func (l deposedLog) Propose(p Proposal) error {
	if l.away.Load() {
		return ErrNotLeader
	}
	return l.Log.Propose(p)
}

// Where another node leads the catalogue that node deletes the queue; until then it is ending here and lets nobody in. What
// failed in between is made up for when it is led here.
func TestLeaseWhereCatalogueIsLedElsewhere(t *testing.T) {
	ctx := context.Background()
	e, err := NewLocalEngine("data", LocalOptions{FS: &storage.MemFS{}})
	require.NoError(t, err)
	catalogue := &deposed{perQueue: perQueue{e}}
	b, err := NewBroker(ctx, Options{Engine: catalogue})
	require.NoError(t, err)
	require.NoError(t, b.Declare(ctx, Queue{Name: "q", Expires: MaxDelay}))
	def, _ := b.inner().Routes.Load().Queue("q")
	own := b.inner().Placement.Of(def.ID)
	catalogue.away.Store(true)
	_, err = own.Call(ctx, replica.Lazily, func(dst []byte, at instant) []byte { return machine.AppendTick(dst, at+instant(MaxDelay)) })
	require.NoError(t, err)
	life, err := own.Life(ctx, def.ID)
	require.NoError(t, err)
	require.Equal(t, machine.EndsUnused, life.Ending)
	require.NoError(t, b.inner().On.Retire(ctx, def.ID))
	require.NoError(t, b.Check(Queue{Name: "q", Expires: MaxDelay}))
	_, err = b.Subscribe(ctx, "q", SubscribeOptions{})
	require.ErrorIs(t, err, ErrNotFound)
	_, err = b.Get(ctx, "q")
	require.ErrorIs(t, err, ErrNotFound)
	require.NoError(t, b.Publish(ctx, Message{RoutingKey: "q"}), "it may still be kept")

	catalogue.away.Store(false)
	require.NoError(t, b.Declare(ctx, Queue{Name: "q", Expires: MaxDelay}), "which keeps it")
	again, _ := b.inner().Routes.Load().Queue("q")
	require.Equal(t, def.ID, again.ID)
	d, err := b.Get(ctx, "q")
	require.NoError(t, err)
	require.NoError(t, d.AckSync(ctx))

	catalogue.away.Store(true)
	_, err = own.Call(ctx, replica.Lazily, func(dst []byte, at instant) []byte { return machine.AppendTick(dst, at+2*instant(MaxDelay)) })
	require.NoError(t, err)
	catalogue.away.Store(false)
	b.inner().On.Led() // as when it begins to be led here
	for b.Check(Queue{Name: "q", Expires: MaxDelay}) == nil {
		require.NoError(t, b.Declare(ctx))
	}
	require.Nil(t, b.inner().Placement.Of(def.ID))
	require.NoError(t, b.Close())
}

// A call that finds the log of a transient queue closed, since its queue is gone, says so, and a publish to others beside it goes on.
func TestLaneIsGone(t *testing.T) {
	ctx := context.Background()
	b, err := NewBroker(ctx, Options{})
	require.NoError(t, err)
	require.NoError(t, b.Declare(ctx, Exchange{Name: "e", Kind: Fanout}, Queue{Name: "kept"}, Queue{Name: "q", Transient: true},
		Binding{Exchange: "e", Queue: "kept"}, Binding{Exchange: "e", Queue: "q"}))
	d, err := b.Get(ctx, "kept")
	require.ErrorIs(t, err, ErrEmpty)
	require.Nil(t, d)
	_, err = b.Get(ctx, "q")
	require.ErrorIs(t, err, ErrEmpty)
	def, _ := b.inner().Routes.Load().Queue("q")
	require.NoError(t, b.inner().Placement.Of(def.ID).Close(ErrQueueGone)) // the topology still has it, as it has for a moment
	require.NoError(t, b.Publish(ctx, Message{Exchange: "e"}))
	kept, _ := b.QueueStats("kept")
	require.Equal(t, 1, kept.Ready)
	_, err = b.Subscribe(ctx, "q", SubscribeOptions{})
	require.ErrorIs(t, err, ErrNotFound)
	_, err = b.Get(ctx, "q")
	require.ErrorIs(t, err, ErrNotFound)
	_, err = b.Purge(ctx, "q")
	require.ErrorIs(t, err, ErrQueueGone)
	require.NoError(t, b.Delete(ctx, Queue{Name: "q"}))
	require.NoError(t, b.Close())
}

// A declare that finds a queue on its way out, since its last consumer has left, ends it and makes another.
func TestDeclareEndsWhatWasLeft(t *testing.T) {
	ctx := context.Background()
	b, err := NewBroker(ctx, Options{})
	require.NoError(t, err)
	privateAs[interface{ Stop() }](b.inner().Placement, "Expirer", "Background").Stop()
	q := Queue{Name: "q", Transient: true, AutoDelete: true}
	require.NoError(t, b.Declare(ctx, q))
	was, _ := b.inner().Routes.Load().Queue("q")
	s, err := b.Subscribe(ctx, "q", SubscribeOptions{})
	require.NoError(t, err)
	_, err = s.local().Replica.Call(ctx, replica.Lazily, func(dst []byte, at instant) []byte {
		return machine.Detach{Queue: was.ID, Consumer: s.from.Info.ID}.AppendTo(dst, at)
	})
	require.NoError(t, err)
	require.NoError(t, b.Check(q), "nobody has told the catalogue")
	_, err = b.Subscribe(ctx, "q", SubscribeOptions{})
	require.ErrorIs(t, err, ErrNotFound)
	require.NoError(t, b.Declare(ctx, q))
	is, _ := b.inner().Routes.Load().Queue("q")
	require.NotEqual(t, was.ID, is.ID)
	_, err = b.Subscribe(ctx, "q", SubscribeOptions{})
	require.NoError(t, err)
	require.NoError(t, b.Close())
}

// Goal: what a user declares reaches the machine whole, and the limits that the documentation names are those that hold. Method: each field
// has a value of its own; both texts of a declaration are compared.

func TestSettingsAreWhole(t *testing.T) {
	for _, c := range []struct {
		declared any
		of       func(v reflect.Value) any
	}{
		{new(Queue), func(v reflect.Value) any { return v.Interface().(Queue).settings() }},
		{new(Schedule), func(v reflect.Value) any { return v.Interface().(Schedule).settings() }},
	} {
		v := reflect.ValueOf(c.declared).Elem()
		next := 0
		number(t, v, &next)
		require.Equal(t, fmt.Sprintf("%+v", v), fmt.Sprintf("%+v", c.of(v)))
	}
	v := reflect.New(reflect.TypeFor[Exchange]()).Elem()
	next := 0
	number(t, v, &next)
	ds, err := converted([]Declaration{v.Interface().(Exchange)}, func([]machine.Declaration) error { return nil })
	require.NoError(t, err)
	require.Equal(t, fmt.Sprintf("%+v", v), fmt.Sprintf("%+v", ds[0]))
}

// number gives each field in v another value.
func number(t *testing.T, v reflect.Value, next *int) {
	*next++
	switch v.Kind() {
	case reflect.Int, reflect.Int64:
		v.SetInt(int64(*next))
	case reflect.Uint8:
		v.SetUint(uint64(*next % 200))
	case reflect.Float64:
		v.SetFloat(float64(*next))
	case reflect.Bool:
		v.SetBool(true)
	case reflect.String:
		v.SetString(fmt.Sprint(*next))
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		number(t, v.Index(0), next)
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		number(t, v.Elem(), next)
	case reflect.Map:
		v.Set(reflect.ValueOf(map[string]any{"x": *next}))
	case reflect.Struct:
		if v.Type() == reflect.TypeFor[time.Time]() {
			v.Set(reflect.ValueOf(time.Unix(int64(*next), 0)))
			return
		}
		for i := range v.NumField() {
			number(t, v.Field(i), next)
		}
	default:
		t.Fatalf("no value of kind %v", v.Kind())
	}
}

func TestLimitsAreThoseOfTheMachine(t *testing.T) {
	for name, pair := range map[string][2]any{
		"Block":               {Block, machine.Block},
		"BumpWaiting":         {BumpWaiting, machine.BumpWaiting},
		"CatchUpAll":          {CatchUpAll, machine.CatchUpAll},
		"CatchUpOne":          {CatchUpOne, machine.CatchUpOne},
		"CatchUpSkip":         {CatchUpSkip, machine.CatchUpSkip},
		"ConsistentHash":      {ConsistentHash, route.ConsistentHash},
		"DeadLetterHead":      {DeadLetterHead, machine.DeadLetterHead},
		"DebounceWaiting":     {DebounceWaiting, machine.DebounceWaiting},
		"MaxCheckpointBytes":  {MaxCheckpointBytes, machine.MaxCheckpointBytes},
		"MaxFinished":         {MaxFinished, backend.MaxFinished},
		"DefaultDeadline":     {DefaultDeadline, machine.DefaultDeadline},
		"DefaultDedupIDs":     {DefaultDedupIDs, machine.DefaultDedupIDs},
		"DefaultRetries":      {DefaultRetries, machine.DefaultRetries},
		"Direct":              {Direct, route.Direct},
		"MaxArrivals":         {MaxArrivals, backend.MaxArrivals},
		"MaxDeclarations":     {MaxDeclarations, backend.MaxDeclarations},
		"MaxAtomicBytes":      {MaxAtomicBytes, backend.MaxAtomicBytes},
		"MaxAtomicMessages":   {MaxAtomicMessages, backend.MaxAtomicMessages},
		"DropHead":            {DropHead, machine.DropHead},
		"Fanout":              {Fanout, route.Fanout},
		"HeadersMatch":        {HeadersMatch, route.HeadersMatch},
		"IgnoreDuplicate":     {IgnoreDuplicate, machine.IgnoreDuplicate},
		"MaxAckDeadline":      {MaxAckDeadline, machine.MaxAckDeadline},
		"MaxBackoffFactor":    {MaxBackoffFactor, machine.MaxBackoffFactor},
		"MaxBindingBytes":     {MaxBindingBytes, route.MaxBindingBytes},
		"MaxBindings":         {MaxBindings, route.MaxBindings},
		"MaxBodyBytes":        {MaxBodyBytes, machine.MaxBodyBytes},
		"MaxCatchUp":          {MaxCatchUp, machine.MaxCatchUp},
		"MaxConsumerPriority": {MaxConsumerPriority, machine.MaxConsumerPriority},
		"MaxDedupIDs":         {MaxDedupIDs, machine.MaxDedupIDs},
		"MaxDedupWindow":      {MaxDedupWindow, machine.MaxDedupWindow},
		"MaxDelay":            {MaxDelay, machine.MaxDelay},
		"MaxExchangeHops":     {MaxExchangeHops, route.MaxExchangeHops},
		"MaxExchanges":        {MaxExchanges, route.MaxExchanges},
		"MaxGroupConcurrency": {MaxGroupConcurrency, machine.MaxGroupConcurrency},
		"MaxHeaderBytes":      {MaxHeaderBytes, route.MaxHeaderBytes},
		"MaxHeaders":          {MaxHeaders, route.MaxHeaders},
		"MaxLowerOneIn":       {MaxLowerOneIn, machine.MaxLowerOneIn},
		"MaxNameBytes":        {MaxNameBytes, route.MaxNameBytes},
		"MaxPauses":           {MaxPauses, machine.MaxPauses},
		"MaxPrefetch":         {MaxPrefetch, machine.MaxPrefetch},
		"MaxPriorities":       {MaxPriorities, machine.MaxPriorities},
		"MaxQueues":           {MaxQueues, machine.MaxQueues},
		"MaxRate":             {MaxRate, machine.MaxRate},
		"MaxScheduleBody":     {MaxScheduleBody, machine.MaxScheduleBody},
		"MaxScheduleName":     {MaxScheduleName, machine.MaxScheduleName},
		"MaxSchedules":        {MaxSchedules, machine.MaxSchedules},
		"MaxShards":           {MaxShards, machine.MaxPartitions},
		"MaxShardedName":      {MaxShardedName, machine.MaxWholeName},
		"MaxWeight":           {MaxWeight, route.MaxWeight},
		"MinEvery":            {MinEvery, machine.MinEvery},
		"NoLimit":             {NoLimit, machine.NoLimit},
		"NoRetry":             {NoRetry, machine.NoRetry},
		"NoWait":              {NoWait, machine.NoWait},
		"ParkingQueue":        {ParkingQueue, machine.ParkingQueue},
		"ReasonCycle":         {ReasonCycle, machine.ReasonCycle},
		"ReasonDeliveryLimit": {ReasonDeliveryLimit, machine.ReasonDeliveryLimit},
		"ReasonExpired":       {ReasonExpired, machine.ReasonExpired},
		"ReasonMaxLength":     {ReasonMaxLength, machine.ReasonMaxLength},
		"ReasonRejected":      {ReasonRejected, machine.ReasonRejected},
		"ReasonUnroutable":    {ReasonUnroutable, machine.ReasonUnroutable},
		"RejectPublish":       {RejectPublish, machine.RejectPublish},
		"ReplaceWaiting":      {ReplaceWaiting, machine.ReplaceWaiting},
		"StateDelayed":        {StateDelayed, machine.StateDelayed},
		"StateDying":          {StateDying, machine.StateDying},
		"StateReady":          {StateReady, machine.StateReady},
		"StateUnacked":        {StateUnacked, machine.StateUnacked},
		"Topic":               {Topic, route.Topic},
	} {
		require.Equal(t, fmt.Sprintf("%d", pair[0]), fmt.Sprintf("%d", pair[1]), name)
	}
}

// Calls that go over a long queue do that before their command, so that the log is not held up. A replay comes to the same state.
func TestLongQueueIsPrepared(t *testing.T) {
	const n = 4500
	for _, where := range []string{"durable", "transient queue", "transient messages"} {
		t.Run(where, func(t *testing.T) {
			ctx, fs := context.Background(), &storage.MemFS{}
			clock := NewTestClock(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))
			start := func(fs storage.FS) *Broker {
				e, err := NewLocalEngine("data", LocalOptions{FS: fs, SegmentBytes: 1 << 20})
				require.NoError(t, err)
				b, err := NewBroker(ctx, Options{Engine: e, Clock: clock})
				require.NoError(t, err)
				t.Cleanup(func() { require.NoError(t, b.Close()) })
				return b
			}
			b := start(fs)
			q := Queue{Name: "q", Priorities: 4, Transient: where == "transient queue"}
			require.NoError(t, b.Declare(ctx, q))
			ms := make([]Message, n)
			for i := range ms {
				ms[i] = Message{RoutingKey: "q", Priority: uint8(i % 4), Transient: where == "transient messages"}
				if i%3 == 0 {
					ms[i].DeliverAt = clock.Now().Add(time.Hour)
				}
			}
			require.NoError(t, b.PublishBatch(ctx, ms))
			def, _ := b.inner().Routes.Load().Queue("q")
			expect := func(b *Broker, ready, delayed int64) {
				t.Helper()
				clock.Advance(0)
				is, _ := b.QueueStats("q")
				require.EqualValues(t, ready, is.Ready)
				require.EqualValues(t, delayed, is.Delayed)
			}

			q.Priorities = 2
			q.TTL = 24 * time.Hour
			over, cancel := context.WithCancel(ctx)
			cancel()
			require.ErrorIs(t, b.Update(over, q), context.Canceled)
			require.NoError(t, b.Update(ctx, q))
			expect(b, n-n/3, n/3)
			clock.Set(clock.Now().Add(2 * time.Hour))
			expect(b, n, 0)
			missed := 0
			for _, s := range b.inner().Placement.All() {
				s.Look(func(m *machine.Machine) {
					if q := m.Queues[def.ID]; q != nil {
						missed += q.Unprepared()
					}
				})
			}
			require.Zero(t, missed, "commands went over so many messages")
			if where == "transient messages" {
				return // limits do not count them
			}

			q.MaxMessages = 10
			q.Overflow = DropHead
			require.NoError(t, b.Update(ctx, q))
			s := b.inner().Placement.Of(def.ID)
			var version byte
			s.Look(func(m *machine.Machine) { version = m.AppendTo(nil)[0] })
			require.NotZero(t, version&8, "the queue does not evict in steps")
			expect(b, n, 0)
			require.NoError(t, b.Publish(ctx, Message{RoutingKey: "q", Priority: 1}))
			expect(b, 10, 0)
			if where == "durable" {
				expect(start(fs.Crash(storage.CrashKept, func(int) int { return 0 })), 10, 0)
			}
		})
	}
}

// With DefaultBackoff a message survives an outage of half an hour however the pauses vary, and no pause is longer than 5 minutes.
// This is the formula of Backoff, which the tests of package machine hold the code to.
func TestDefaultBackoffOutlasts(t *testing.T) {
	q := Queue{Name: "q", Retry: DefaultBackoff}.settings()
	require.Nil(t, q.Validate())
	b := q.WithDefaults().Retry
	require.Empty(t, b.Pauses)
	require.Positive(t, b.Jitter)
	pause := func(n int, jitter float64) time.Duration {
		return time.Duration(math.Round(min(float64(b.Min)*math.Pow(b.Factor, float64(n-1)), float64(b.Max)) * (1 + jitter)))
	}
	var least time.Duration
	for n := range DefaultRetries {
		least += pause(n+1, -b.Jitter)
	}
	require.Greater(t, least, 30*time.Minute)
	require.Equal(t, 80*time.Millisecond, pause(1, -b.Jitter))
	require.Equal(t, 288*time.Second, pause(DefaultRetries, b.Jitter))
}
