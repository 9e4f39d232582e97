package model

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

func TestQueueDefaults(t *testing.T) {
	require.Equal(t, Settings{Name: "q", Priorities: 1, MaxRetries: DefaultRetries, AckDeadline: DefaultDeadline, GroupConcurrency: 1},
		Settings{Name: "q"}.WithDefaults())
	require.Equal(t, Backoff{Min: 5, Max: 5, Factor: 2}, Settings{Retry: Backoff{Min: 5}}.WithDefaults().Retry)
	require.Equal(t, Backoff{Pauses: []time.Duration{1}, Jitter: 0.25},
		Settings{Retry: Backoff{Pauses: []time.Duration{1}, Jitter: 0.2549}}.WithDefaults().Retry)
	require.Equal(t, Backoff{Min: 1, Max: 3, Factor: 1.5}, Settings{Retry: Backoff{Min: 1, Max: 3, Factor: 1.502}}.WithDefaults().Retry)
	require.Equal(t, Backoff{}, Settings{Retry: Backoff{Pauses: []time.Duration{}}}.WithDefaults().Retry)
	require.Equal(t, Rate{Deliveries: 7, Per: time.Second, Burst: 7}, Settings{Rate: Rate{Deliveries: 7}}.WithDefaults().Rate)
	require.Equal(t, Rate{Deliveries: 7, Per: 1, Burst: 2}, Settings{Rate: Rate{Deliveries: 7, Per: 1, Burst: 2}}.WithDefaults().Rate)
	full := Settings{Name: "q", Priorities: 3, MaxRetries: NoLimit, Retry: Backoff{Min: 1, Max: 2, Factor: 1.25}, AckDeadline: 7,
		GroupConcurrency: 3}
	require.Equal(t, full, full.WithDefaults())
}

func TestDeclarationsRoundTrip(t *testing.T) {
	at := time.Unix(1, 2).UTC()
	ds := []Declaration{
		route.Exchange{Name: "e", Kind: route.Topic, Alternate: "f"}, route.Exchange{Name: "f"},
		Settings{Name: "q", Priorities: 10, MaxRetries: NoRetry, Retry: Backoff{Min: 1, Max: MaxDelay}, AckDeadline: time.Hour,
			DeadLetter: DeadLetter{Exchange: "x", RoutingKey: "k"}, GroupConcurrency: NoLimit},
		Settings{DeadLetter: DeadLetter{Discard: true}, Retry: Backoff{Pauses: []time.Duration{0, 1, MaxDelay}, Jitter: 0.99}},
		Settings{Retry: Backoff{Min: 1, Max: 2, Factor: 9.99, Jitter: 1}, Dedup: Dedup{Window: MaxDedupWindow, MaxIDs: MaxDedupIDs},
			Inbox: InboxMemory{Window: MaxDedupWindow, MaxIDs: MaxDedupIDs}},
		Settings{Dedup: Dedup{UntilDone: true, OnDuplicate: BumpWaiting}},
		Settings{Retry: Backoff{AtTail: true}},
		Settings{Rate: Rate{Deliveries: MaxRate, Per: MaxDelay, Burst: 3}},
		Settings{Priorities: 2, Fairness: Fairness{LowerOneIn: 10, Aging: time.Minute}, BumpOnRedelivery: true, Expires: MaxDelay},
		Settings{Transient: true, AutoDelete: true}, Settings{Transient: true, Exclusive: true},
		Settings{SingleActiveConsumer: true},
		route.Binding{Exchange: "e", Queue: "q", Key: "a.#", Weight: -3},
		Schedule{Name: "s", Cron: "@daily", TimeZone: "Europe/Paris", CatchUp: CatchUpAll, Message: Message{Exchange: "e", RoutingKey: "k",
			Priority: 7, TTL: time.Hour, Headers: map[string]any{"a": "b"}, Body: []byte("body")}},
		Schedule{Name: "r", Every: time.Hour},
		route.Binding{Exchange: "e", Destination: "f", Headers: map[string]any{"a": int64(1), "b": nil, "x-match": "any", "t": at}},
	}
	b := AppendDeclarations([]byte("before"), ds)[len("before"):]
	r := wire.NewReader(b)
	require.True(t, WellFormedDeclarations(r))
	require.Equal(t, ds, DecodeDeclarations(&r))
	require.NoError(t, r.Done())
	for cut := range b {
		r := wire.NewReader(b[:cut])
		require.False(t, WellFormedDeclarations(r))
		require.Nil(t, DecodeDeclarations(&r))
		require.Error(t, r.Err())
	}
	r = wire.NewReader(AppendDeclarations(nil, nil))
	require.Empty(t, DecodeDeclarations(&r))
	require.NoError(t, r.Done())
	require.Panics(t, func() { AppendDeclarations(nil, []Declaration{nil}) })
}

func TestAMQPFieldsRoundTrip(t *testing.T) {
	ds := []Declaration{
		route.Exchange{Name: "e", AutoDelete: true, Transient: true}, route.Exchange{Name: "e", Internal: true, Note: "n"},
		Settings{DeleteOnCancel: true, DeadLetter: DeadLetter{EmptyKey: true}},
		Settings{AllowGet: true, DeadLetter: DeadLetter{DefaultExchange: true}, Note: "n"},
		route.Binding{Exchange: "e", Queue: "q", Note: "n"},
		Schedule{Name: "p", Every: time.Hour, Message: Message{Properties: []byte("p")}},
	}
	r := wire.NewReader(AppendDeclarations(nil, ds))
	require.Equal(t, ds, DecodeDeclarations(&r))
	require.NoError(t, r.Done())
}

func TestDeclarationsMalformed(t *testing.T) {
	good := AppendDeclarations(nil, []Declaration{Settings{Name: "q"}})
	head := good[:5] // version, count, kind, name
	rows := map[string][]byte{
		"another version":          append([]byte{2}, good[1:]...),
		"an unknown kind":          {1, 1, 5, 0, 0},
		"a count past the end":     {1, 200, 1, kindExchange, 0, 0, 0},
		"priorities of 33 bits":    append(append([]byte{}, head...), wire.AppendVarint(nil, 1<<32)...),
		"headers do not decode":    {1, 1, kindBinding, 1, 'e', 1, 'q', 0, 0, 1, 99, 0},
		"a factor above the limit": append(append([]byte{}, head...), 2, 0, 0, 0, 0, 0, 0, 0, 2, 2, 0xe9, 7, 0),
		"a jitter above one":       append(append([]byte{}, head...), 2, 0, 0, 0, 0, 0, 0, 0, 2, 2, 0, 101, 0),
		"a bump that is no truth":  append(append([]byte{}, head...), 2, 0, 0, 2),
		"too many pauses": append(append(append([]byte{}, head...), 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, MaxPauses+1),
			make([]byte, 99)...),
		"discard is not a truth":  append(append([]byte{}, good[:len(good)-10]...), 2),
		"auto-delete is no truth": append(append([]byte{}, good[:len(good)-2]...), 2),
		"exclusive is no truth":   append(append([]byte{}, good[:len(good)-1]...), 2),
		"an unknown end of an id": append(append([]byte{}, good[:len(good)-8]...), 4),
	}
	for name, b := range rows {
		r := wire.NewReader(append(b, make([]byte, 16)...))
		require.Nil(t, DecodeDeclarations(&r), name)
		require.ErrorIs(t, r.Err(), wire.ErrMalformed, name)
	}
}
