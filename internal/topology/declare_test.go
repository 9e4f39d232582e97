package topology

import (
	"errors"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// Goal: every limit of a declaration is checked and names its field, and a redeclaration names every field that differs.
// Method: tables and a fuzzed decoder.

func TestDeclarationsRefused(t *testing.T) {
	long := strings.Repeat("n", route.MaxNameBytes)
	q := func(change func(*model.Settings)) model.Settings {
		d := model.Settings{Name: "q"}
		change(&d)
		return d
	}
	rows := []struct {
		d     model.Declaration
		field string // empty: accepted
	}{
		{model.Settings{Name: long}, ""},
		{model.Settings{Name: "größe 1/../x"}, ""},
		{model.Settings{Name: long + "n"}, "Queue.Name"},
		{model.Settings{}, "Queue.Name"},
		{model.Settings{Name: "a\x00"}, "Queue.Name"},
		{model.Settings{Name: "a\u0085"}, "Queue.Name"},
		{model.Settings{Name: "a\x7f"}, "Queue.Name"},
		{model.Settings{Name: "\xff"}, "Queue.Name"},
		{model.Settings{Name: "bourse."}, "Queue.Name"},
		{model.Settings{Name: model.ParkingQueue}, "Queue.Name"},
		{model.Settings{Name: "bourse"}, ""},
		{q(func(d *model.Settings) { d.Priorities = -1 }), "Queue.Priorities"},
		{q(func(d *model.Settings) { d.Priorities = 256 }), ""},
		{q(func(d *model.Settings) { d.Priorities = 257 }), "Queue.Priorities"},
		{q(func(d *model.Settings) {
			d.Exclusive = true
			d.Transient = true
		}), ""},
		{q(func(d *model.Settings) { d.Exclusive = true }), "Queue.Exclusive"},
		{q(func(d *model.Settings) {
			d.AutoDelete = true
			d.Transient = true
		}), ""},
		{q(func(d *model.Settings) { d.AutoDelete = true }), "Queue.AutoDelete"},
		{q(func(d *model.Settings) { d.Expires = -1 }), "Queue.Expires"},
		{q(func(d *model.Settings) { d.Expires = 1 }), ""},
		{q(func(d *model.Settings) { d.Expires = model.MaxDelay }), ""},
		{q(func(d *model.Settings) { d.Expires = model.MaxDelay + 1 }), "Queue.Expires"},
		{q(func(d *model.Settings) { d.MaxRetries = model.NoRetry }), ""},
		{q(func(d *model.Settings) { d.MaxRetries = model.NoRetry - 1 }), "Queue.MaxRetries"},
		{q(func(d *model.Settings) { d.Retry = model.Backoff{Min: time.Second} }), ""},
		{q(func(d *model.Settings) { d.Retry = model.Backoff{Min: time.Second, Max: time.Second} }), ""},
		{q(func(d *model.Settings) { d.Retry = model.Backoff{Min: -1} }), "Queue.Retry.Min"},
		{q(func(d *model.Settings) { d.Retry = model.Backoff{Max: -1} }), "Queue.Retry.Max"},
		{q(func(d *model.Settings) { d.Retry = model.Backoff{Min: 2, Max: 1} }), "Queue.Retry.Min"},
		{q(func(d *model.Settings) { d.Retry = model.Backoff{Max: 1} }), "Queue.Retry.Max"},
		{q(func(d *model.Settings) { d.Retry = model.Backoff{Min: 1, Max: model.MaxDelay} }), ""},
		{q(func(d *model.Settings) { d.Retry = model.Backoff{Min: 1, Max: model.MaxDelay + 1} }), "Queue.Retry.Max"},
		{q(func(d *model.Settings) { d.Retry = model.Backoff{Min: model.MaxDelay + 1} }), "Queue.Retry.Min"},
		{q(func(d *model.Settings) { d.Retry = model.Backoff{Min: 1, Max: 2, Factor: 1} }), ""},
		{q(func(d *model.Settings) {
			d.Retry = model.Backoff{Min: 1, Max: 2, Factor: model.MaxBackoffFactor, Jitter: 1}
		}), ""},
		{q(func(d *model.Settings) { d.Retry = model.Backoff{Min: 1, Factor: 2} }), "Queue.Retry.Factor"},
		{q(func(d *model.Settings) { d.Retry = model.Backoff{Factor: 2} }), "Queue.Retry.Factor"},
		{q(func(d *model.Settings) { d.Retry = model.Backoff{Min: 1, Max: 2, Factor: 0.99} }), "Queue.Retry.Factor"},
		{q(func(d *model.Settings) { d.Retry = model.Backoff{Min: 1, Max: 2, Factor: 10.001} }), "Queue.Retry.Factor"},
		{q(func(d *model.Settings) { d.Retry = model.Backoff{Min: 1, Max: 2, Factor: -1} }), "Queue.Retry.Factor"},
		{q(func(d *model.Settings) { d.Retry = model.Backoff{Min: 1, Max: 2, Factor: math.NaN()} }), "Queue.Retry.Factor"},
		{q(func(d *model.Settings) { d.Retry = model.Backoff{Min: 1, Max: 2, Factor: math.Inf(1)} }), "Queue.Retry.Factor"},
		{q(func(d *model.Settings) { d.Retry = model.Backoff{Min: 1, Jitter: 1.01} }), "Queue.Retry.Jitter"},
		{q(func(d *model.Settings) { d.Retry = model.Backoff{Min: 1, Jitter: -0.01} }), "Queue.Retry.Jitter"},
		{q(func(d *model.Settings) { d.Retry = model.Backoff{Min: 1, Jitter: math.NaN()} }), "Queue.Retry.Jitter"},
		{q(func(d *model.Settings) { d.Retry = model.Backoff{Jitter: 0.5} }), "Queue.Retry.Jitter"},
		{q(func(d *model.Settings) {
			d.Retry = model.Backoff{Pauses: []time.Duration{0, model.MaxDelay}, Jitter: 0.5}
		}), ""},
		{q(func(d *model.Settings) { d.Retry = model.Backoff{Pauses: make([]time.Duration, model.MaxPauses)} }), ""},
		{q(func(d *model.Settings) { d.Retry = model.Backoff{Pauses: make([]time.Duration, model.MaxPauses+1)} }), "Queue.Retry.Pauses"},
		{q(func(d *model.Settings) { d.Retry = model.Backoff{Pauses: []time.Duration{-1}} }), "Queue.Retry.Pauses"},
		{q(func(d *model.Settings) { d.Retry = model.Backoff{Pauses: []time.Duration{1, model.MaxDelay + 1}} }), "Queue.Retry.Pauses"},
		{q(func(d *model.Settings) { d.Retry = model.Backoff{Min: 1, Pauses: []time.Duration{1}} }), "Queue.Retry.Pauses"},
		{q(func(d *model.Settings) { d.AckDeadline = model.MaxAckDeadline }), ""},
		{q(func(d *model.Settings) { d.AckDeadline = model.MaxAckDeadline + 1 }), "Queue.AckDeadline"},
		{q(func(d *model.Settings) { d.AckDeadline = -1 }), "Queue.AckDeadline"},
		{q(func(d *model.Settings) { d.GroupConcurrency = model.NoLimit }), ""},
		{q(func(d *model.Settings) { d.GroupConcurrency = model.MaxGroupConcurrency }), ""},
		{q(func(d *model.Settings) { d.GroupConcurrency = model.NoLimit - 1 }), "Queue.GroupConcurrency"},
		{q(func(d *model.Settings) { d.GroupConcurrency = model.MaxGroupConcurrency + 1 }), "Queue.GroupConcurrency"},
		{q(func(d *model.Settings) { d.DeadLetter = model.DeadLetter{Exchange: "x", RoutingKey: "k"} }), ""},
		{q(func(d *model.Settings) { d.DeadLetter = model.DeadLetter{Discard: true} }), ""},
		{q(func(d *model.Settings) { d.DeadLetter = model.DeadLetter{Discard: true, Exchange: "x"} }), "Queue.DeadLetter.Discard"},
		{q(func(d *model.Settings) { d.DeadLetter = model.DeadLetter{RoutingKey: "k"} }), ""},
		{q(func(d *model.Settings) { d.DeadLetter = model.DeadLetter{RoutingKey: long + "n"} }), "Queue.DeadLetter.RoutingKey"},
		{q(func(d *model.Settings) { d.DeadLetter = model.DeadLetter{Discard: true, RoutingKey: "k"} }), "Queue.DeadLetter.Discard"},
		{q(func(d *model.Settings) { d.DeadLetter = model.DeadLetter{Exchange: "x", RoutingKey: long + "n"} }),
			"Queue.DeadLetter.RoutingKey"},
		{q(func(d *model.Settings) { d.DeadLetter = model.DeadLetter{Exchange: "x\n"} }), "Queue.DeadLetter.Exchange"},
		{route.Exchange{Name: "e", Alternate: "f"}, ""},
		{route.Exchange{}, "Exchange.Name"},
		{route.Exchange{Name: "bourse.e"}, "Exchange.Name"},
		{route.Exchange{Name: "e", Kind: route.ConsistentHash + 1}, "Exchange.Kind"},
		{route.Exchange{Name: "e", Alternate: long + "n"}, "Exchange.Alternate"},
		{route.Binding{Exchange: "e", Queue: "q", Key: long}, ""},
		{route.Binding{Exchange: "e", Destination: "e"}, ""},
		{route.Binding{Queue: "q"}, "Binding.Exchange"},
		{route.Binding{Exchange: "bourse.e", Queue: "q"}, "Binding.Exchange"},
		{route.Binding{Exchange: "e"}, "Binding.Queue"},
		{route.Binding{Exchange: "e", Queue: "q", Destination: "e"}, "Binding.Destination"},
		{route.Binding{Exchange: "e", Queue: model.ParkingQueue}, "Binding.Queue"},
		{route.Binding{Exchange: "e", Destination: "bourse.e"}, "Binding.Destination"},
		{route.Binding{Exchange: "e", Queue: "q", Key: long + "n"}, "Binding.Key"},
		{route.Binding{Exchange: "e", Queue: "q", Key: "a\tb"}, "Binding.Key"},
		{route.Binding{Exchange: "e", Queue: "q", Headers: map[string]any{"a": 1}}, "Binding.Headers"}, // e is direct
		{route.Binding{Exchange: "e", Queue: "q", Weight: 1}, "Binding.Weight"},
		{route.Binding{Exchange: "h", Queue: "q", Headers: map[string]any{"a": nil}}, ""},
		{route.Binding{Exchange: "h", Queue: "q", Headers: map[string]any{"a": []int{}}}, "Binding.Headers"},
		{route.Binding{Exchange: "h", Queue: "q", Headers: map[string]any{"x-match": "none"}}, "Binding.Headers"},
		{route.Binding{Exchange: "h", Queue: "q", Weight: -1}, "Binding.Weight"},
		{route.Binding{Exchange: "c", Queue: "q", Weight: route.MaxWeight}, ""},
		{route.Binding{Exchange: "c", Queue: "q", Weight: -5}, ""},
		{route.Binding{Exchange: "c", Queue: "q", Weight: route.MaxWeight + 1}, "Binding.Weight"},
		{model.Schedule{Name: "s", Every: time.Hour}, ""},
		{model.Schedule{Name: "s", Cron: "whatever the parser says"}, ""},
		{model.Schedule{Name: "s", Cron: "* * * * *", TimeZone: "Mars/Phobos", CatchUp: model.CatchUpAll}, ""},
		{model.Schedule{Name: long[:model.MaxScheduleName], Every: model.MaxDelay,
			Message: model.Message{Body: make([]byte, model.MaxScheduleBody)}}, ""},
		{model.Schedule{Name: long[:model.MaxScheduleName+1], Every: time.Hour}, "Schedule.Name"},
		{model.Schedule{Every: time.Hour}, "Schedule.Name"},
		{model.Schedule{Name: "bourse.s", Every: time.Hour}, "Schedule.Name"},
		{model.Schedule{Name: "s"}, "Schedule.Cron"},
		{model.Schedule{Name: "s", Cron: long + "n"}, "Schedule.Cron"},
		{model.Schedule{Name: "s", Cron: "*\n"}, "Schedule.Cron"},
		{model.Schedule{Name: "s", Cron: "@daily", Every: time.Hour}, "Schedule.Every"},
		{model.Schedule{Name: "s", Every: model.MinEvery - 1}, "Schedule.Every"},
		{model.Schedule{Name: "s", Every: -1}, "Schedule.Every"},
		{model.Schedule{Name: "s", Every: model.MaxDelay + 1}, "Schedule.Every"},
		{model.Schedule{Name: "s", Every: time.Hour, TimeZone: "UTC"}, "Schedule.TimeZone"},
		{model.Schedule{Name: "s", Cron: "@daily", TimeZone: long[:101]}, "Schedule.TimeZone"},
		{model.Schedule{Name: "s", Cron: "@daily", TimeZone: "\xff"}, "Schedule.TimeZone"},
		{model.Schedule{Name: "s", Every: time.Hour, CatchUp: model.CatchUpAll + 1}, "Schedule.CatchUp"},
		{scheduled(model.Message{ID: "i"}), "Schedule.Message.ID"},
		{scheduled(model.Message{Timestamp: time.Unix(1, 0)}), "Schedule.Message.Timestamp"},
		{scheduled(model.Message{Delay: 1}), "Schedule.Message.Delay"},
		{scheduled(model.Message{DeliverAt: time.Unix(1, 0)}), "Schedule.Message.DeliverAt"},
		{scheduled(model.Message{Mandatory: true}), "Schedule.Message.Mandatory"},
		{scheduled(model.Message{Transient: true}), "Schedule.Message.Transient"},
		{scheduled(model.Message{Body: make([]byte, model.MaxScheduleBody+1)}), "Schedule.Message.Body"},
		{scheduled(model.Message{TTL: model.NoWait}), ""},
		{scheduled(model.Message{TTL: model.NoWait - 1}), "Schedule.Message.TTL"},
		{scheduled(model.Message{TTL: model.MaxDelay + 1}), "Schedule.Message.TTL"},
		{scheduled(model.Message{Exchange: long + "n"}), "Schedule.Message.Exchange"},
		{scheduled(model.Message{RoutingKey: "\x00"}), "Schedule.Message.RoutingKey"},
		{scheduled(model.Message{Headers: map[string]any{"a": nil}}), "Schedule.Message.Headers"},
		{nil, "Declaration"},
		{&model.Settings{Name: "q"}, "Declaration"},
		{(*route.Exchange)(nil), "Declaration"},
	}
	base := declared(t, route.Exchange{Name: "e", Alternate: "f"}, route.Exchange{Name: "h", Kind: route.HeadersMatch},
		route.Exchange{Name: "c", Kind: route.ConsistentHash})
	for _, row := range rows {
		ds := []model.Declaration{row.d}
		if _, ok := row.d.(route.Binding); ok {
			ds = append(ds, model.Settings{Name: "q"})
		}
		next, created, err := base.Declare(ds)
		if row.field == "" {
			require.NoError(t, err, "%+v", row.d)
			continue
		}
		require.ErrorIs(t, err, engine.ErrInvalid, "%+v", row.d)
		var invalid *engine.InvalidError
		require.ErrorAs(t, err, &invalid)
		require.Equal(t, row.field, invalid.Field, "%+v: %v", row.d, err)
		require.NotEmpty(t, invalid.Reason)
		require.Same(t, base, next)
		require.Empty(t, created)
	}
}

func scheduled(m model.Message) model.Schedule {
	return model.Schedule{Name: "s", Every: time.Hour, Message: m}
}

func TestPreconditionNamesEveryField(t *testing.T) {
	top := declared(t, model.Settings{Name: "q", Priorities: 2}, route.Exchange{Name: "e", Kind: route.Topic, Alternate: "f"})
	_, _, err := top.Declare([]model.Declaration{model.Settings{Name: "q", MaxRetries: model.NoLimit,
		Retry:       model.Backoff{Min: time.Second, Jitter: 0.1},
		AckDeadline: time.Minute, DeadLetter: model.DeadLetter{Exchange: "x", RoutingKey: "k"},
		Dedup: model.Dedup{Window: time.Hour, OnDuplicate: model.ReplaceWaiting}, Inbox: model.InboxMemory{Window: time.Minute},
		Expires: time.Hour}})
	require.ErrorIs(t, err, engine.ErrPrecondition)
	var pre *engine.PreconditionError
	require.True(t, errors.As(err, &pre))
	require.Equal(t, &engine.PreconditionError{Object: `queue "q"`, Fields: []engine.FieldDiff{
		{Field: "Priorities", Have: "2", Want: "1"}, {Field: "MaxRetries", Have: "20", Want: "NoLimit"},
		{Field: "Retry.Min", Have: "0s", Want: "1s"}, {Field: "Retry.Max", Have: "0s", Want: "1s"},
		{Field: "Retry.Factor", Have: "0", Want: "2"}, {Field: "Retry.Jitter", Have: "0", Want: "0.1"},
		{Field: "AckDeadline", Have: "30m0s", Want: "1m0s"}, {Field: "DeadLetter.Exchange", Have: `""`, Want: `"x"`},
		{Field: "DeadLetter.RoutingKey", Have: `""`, Want: `"k"`},
		{Field: "Dedup.Window", Have: "0s", Want: "1h0m0s"}, {Field: "Dedup.OnDuplicate", Have: "ignore", Want: "replace"},
		{Field: "Dedup.MaxIDs", Have: "0", Want: "1048576"},
		{Field: "Inbox.Window", Have: "0s", Want: "1m0s"}, {Field: "Inbox.MaxIDs", Have: "0", Want: "1048576"},
		{Field: "Expires", Have: "0s", Want: "1h0m0s"},
	}}, pre)
	_, _, err = top.Declare([]model.Declaration{
		model.Settings{Name: "q", Priorities: 2, Fairness: model.Fairness{LowerOneIn: 3, Aging: time.Hour}, BumpOnRedelivery: true},
	})
	require.EqualError(t, err, `bourse: queue "q" exists with other settings: Fairness.LowerOneIn is 0, declared 3, `+
		`Fairness.Aging is 0s, declared 1h0m0s, BumpOnRedelivery is false, declared true`)
	_, _, err = top.Declare([]model.Declaration{model.Settings{Name: "q", Priorities: 2, DeadLetter: model.DeadLetter{Discard: true}}})
	require.EqualError(t, err, `bourse: queue "q" exists with other settings: DeadLetter.Discard is false, declared true`)
	_, _, err = top.Declare([]model.Declaration{model.Settings{Name: "q", Priorities: 2,
		Retry: model.Backoff{Pauses: []time.Duration{1, time.Second}}}})
	require.EqualError(t, err, `bourse: queue "q" exists with other settings: Retry.Pauses is [], declared [1ns 1s]`)
	_, _, err = top.Declare([]model.Declaration{model.Settings{Name: "q", Priorities: 2, MaxMessages: 7, MaxBytes: 8,
		Overflow: model.Block}})
	require.EqualError(t, err, `bourse: queue "q" exists with other settings: MaxMessages is 0, declared 7, MaxBytes is 0, declared 8, `+
		`Overflow is RejectPublish, declared Block`)
	_, _, err = top.Declare([]model.Declaration{model.Settings{Name: "q", Priorities: 2, Retry: model.Backoff{AtTail: true}}})
	require.EqualError(t, err, `bourse: queue "q" exists with other settings: Retry.AtTail is false, declared true`)
	_, _, err = top.Declare([]model.Declaration{model.Settings{Name: "q", Priorities: 2, Rate: model.Rate{Deliveries: 3}}})
	require.EqualError(t, err, `bourse: queue "q" exists with other settings: Rate.Deliveries is 0, declared 3, Rate.Per is 0s, `+
		`declared 1s, Rate.Burst is 0, declared 3`)
	_, _, err = top.Declare([]model.Declaration{route.Exchange{Name: "e"}})
	require.EqualError(t, err, `bourse: exchange "e" exists with other settings: Kind is topic, declared direct, `+
		`Alternate is "f", declared ""`)
}

func FuzzDeclarations(f *testing.F) {
	f.Add(model.AppendDeclarations(nil, []model.Declaration{route.Exchange{Name: "e", Kind: route.Topic}, model.Settings{Name: "q"},
		route.Binding{Exchange: "e", Queue: "q", Key: "a.#"}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		r := wire.NewReader(b)
		ds := model.DecodeDeclarations(&r)
		if r.Err() != nil {
			require.Nil(t, ds)
			return
		}
		if top, _, err := New(Limits{}).Declare(ds); err == nil {
			checkTopology(t, top)
		}
	})
}

// Ids of queues that do not fit into epochs are not given to queues that have them.
func TestActivationsNeedAnID(t *testing.T) {
	top := New(Limits{})
	top.nextID = lastEpochs
	last, _, err := top.Declare([]model.Declaration{model.Settings{Name: "last", SingleActiveConsumer: true}})
	require.NoError(t, err)
	_, _, err = last.Declare([]model.Declaration{model.Settings{Name: "plain"}})
	require.NoError(t, err)
	_, _, err = last.Declare([]model.Declaration{model.Settings{Name: "behind", SingleActiveConsumer: true}})
	require.ErrorIs(t, err, engine.ErrTooMany)
	require.ErrorContains(t, err, `queue "behind"`)
}
