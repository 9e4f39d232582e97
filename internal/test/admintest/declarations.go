package admintest

import (
	"bytes"
	"encoding/json"
	"math"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

// DelayedNote is the Note of an exchange of type x-delayed-message.
const DelayedNote = `{"type":"x-delayed-message"}`

// EveryFeature has each field of a queue, and each kind of exchange and of header.
func EveryFeature() []bourse.Declaration {
	return []bourse.Declaration{
		bourse.Queue{Name: "same", MaxRetries: 3, TTL: time.Minute, Expires: time.Hour, AckDeadline: time.Hour, MaxMessages: 9,
			MaxBytes: 900, SingleActiveConsumer: true, Replicas: 3, DeadLetter: bourse.DeadLetter{Exchange: "fan", RoutingKey: "k"}},
		bourse.Queue{Name: "same too", MaxRetries: bourse.NoRetry, TTL: bourse.NoWait, MaxMessages: 1, Overflow: bourse.DropHead,
			DeadLetter: bourse.DeadLetter{RoutingKey: "same"}},
		bourse.Queue{Name: "other", Priorities: 4, Fairness: bourse.Fairness{LowerOneIn: 5}, BumpOnRedelivery: true, MaxMessages: 5,
			Overflow: bourse.Block, Retry: bourse.DefaultBackoff, TTL: time.Microsecond, GroupConcurrency: 2, AtomicSet: "set",
			Concurrency: 3, GroupRate: bourse.Rate{Deliveries: 2}, BackoffFreesGroup: true, Replicas: 5, GroupMaxMessages: 4, MaxCrashes: 3,
			Rate: bourse.Rate{Deliveries: 1}, Dedup: bourse.Dedup{UntilDone: true}, Inbox: bourse.InboxMemory{Window: time.Hour}},
		bourse.Queue{Name: "passing", Transient: true, AutoDelete: true, MaxRetries: bourse.NoLimit, AckDeadline: time.Minute,
			DeadLetter: bourse.DeadLetter{Discard: true}},
		bourse.Queue{Name: "mine", Transient: true, Exclusive: true}, bourse.Queue{Name: "amq.q"},
		bourse.Exchange{Name: "fan", Kind: bourse.Fanout, Alternate: "match"}, bourse.Exchange{Name: "match", Kind: bourse.HeadersMatch},
		bourse.Exchange{Name: "hash", Kind: bourse.ConsistentHash}, bourse.Exchange{Name: "amq.direct"}, bourse.Exchange{Name: "amq.x"},
		bourse.Binding{Exchange: "amq.direct", Destination: "fan", Key: "k"}, bourse.Binding{Exchange: "fan", Queue: "mine"},
		bourse.Binding{Exchange: "match", Queue: "same", Headers: map[string]any{"x-match": "any", "n": int64(math.MaxInt64), "f": 2.0,
			"s": "<é>", "b": true}},
		bourse.Binding{Exchange: "match", Queue: "other", Headers: map[string]any{"raw": []byte{1}}},
		bourse.Binding{Exchange: "match", Queue: "passing", Headers: map[string]any{"there": nil}},
		bourse.Binding{Exchange: "hash", Queue: "same", Weight: 2}, bourse.Binding{Exchange: "hash", Queue: "same", Weight: 3},
		bourse.Binding{Exchange: "hash", Queue: "other"}, bourse.Binding{Exchange: "hash", Queue: "other", Weight: -1},
		bourse.Schedule{Name: "nightly", Cron: "0 3 * * *", Message: bourse.Message{RoutingKey: "same"}},
		bourse.Queue{Name: "wide", MaxRetries: 3, DeadLetter: bourse.DeadLetter{Discard: true}, Shards: 2,
			Status: bourse.StatusMemory{Window: time.Hour}, History: bourse.History{Window: time.Hour, MaxBytes: 1 << 20}},
		bourse.Queue{Name: "cancelled", MaxRetries: bourse.NoLimit, DeleteOnCancel: true, SingleActiveConsumer: true, AllowGet: true,
			DeadLetter: bourse.DeadLetter{DefaultExchange: true, EmptyKey: true, DiscardUnroutable: true}, Note: "of a queue",
			TTLGeneration: 2},
		bourse.Exchange{Name: "flagged", AutoDelete: true, Internal: true, Transient: true, Note: "of an exchange"},
		bourse.Binding{Exchange: "flagged", Queue: "same", Note: "of a binding"},
		bourse.Queue{Name: "strict", StrictLimits: true, ZeroMessages: true, ZeroBytes: true, DeadLetterRefused: true, Priorities: 2,
			QuorumPriorities: true, DeadLetter: bourse.DeadLetter{RoutingKey: "same"}},
	}
}

// AwkwardDeclarations adds to EveryFeature what RabbitMQ's fields can only approximate.
func AwkwardDeclarations() []bourse.Declaration {
	return append(EveryFeature(),
		bourse.Queue{Name: "plain"}, bourse.Queue{Name: "endless", MaxRetries: bourse.NoLimit, AckDeadline: time.Second},
		bourse.Queue{Name: "levels", Priorities: 256, MaxRetries: 2, AckDeadline: time.Hour, Fairness: bourse.Fairness{Aging: time.Second}},
		bourse.Queue{Name: "memory", Transient: true}, bourse.Queue{Name: "tail", Retry: bourse.Backoff{AtTail: true}},
		bourse.Queue{Name: "listed", Retry: bourse.Backoff{Pauses: []time.Duration{1, time.Hour}, Jitter: 0.1},
			Expires: bourse.MaxDelay - 1},
		bourse.Queue{Name: "evicts", MaxMessages: 1, Overflow: bourse.DeadLetterHead, DeadLetter: bourse.DeadLetter{RoutingKey: "plain"}},
		bourse.Queue{Name: "no get", MaxRetries: bourse.NoLimit, SingleActiveConsumer: true, History: bourse.History{Window: bourse.NoHistory}},
		bourse.Exchange{Name: "later", Kind: bourse.Topic, Note: DelayedNote, Delayed: true},
		bourse.Exchange{Name: "by header", Kind: bourse.ConsistentHash, HashHeader: "id"},
		bourse.Exchange{Name: "by property", Kind: bourse.ConsistentHash, HashProperty: bourse.HashTimestamp},
		bourse.Binding{Exchange: "by header", Queue: "plain", Weight: 2, WeightFactor: 500},
		bourse.Exchange{Name: "ring", Kind: bourse.ConsistentHash}, bourse.Binding{Exchange: "ring", Queue: "listed", Note: "n"},
		bourse.Binding{Exchange: "ring", Queue: "plain", Key: "a", Weight: 100},
		bourse.Binding{Exchange: "ring", Queue: "plain", Weight: 99},
		bourse.Binding{Exchange: "ring", Queue: "tail", Key: "named"}, bourse.Binding{Exchange: "ring", Destination: "fan", Weight: 7},
		bourse.Binding{Exchange: "match", Queue: "plain", Key: "k", Headers: map[string]any{
			"u": uint8(5), "w": uint64(6), "f": float32(0.1), "z": math.Copysign(0, -1), "e": 1e300,
		}},
	)
}

// AsImported returns ds with the timeout that an import gives to a new queue.
func AsImported(ds ...bourse.Declaration) []bourse.Declaration {
	ds = slices.Clone(ds)
	for i, d := range ds {
		if q, ok := d.(bourse.Queue); ok && q.AckDeadline == 0 {
			q.AckDeadline = bourse.MaxAckDeadline
			ds[i] = q
		}
	}
	return ds
}

// WithoutLostRoutes removes the bindings that an import refuses from an export in admin/internal/definitions/testdata/rabbitmq: those of a
// stream and of a plugin's exchange, and one that matches a list.
func WithoutLostRoutes(t testing.TB, export []byte) []byte {
	var file map[string]json.RawMessage
	var bindings []json.RawMessage
	require.NoError(t, json.Unmarshal(export, &file))
	require.NoError(t, json.Unmarshal(file["bindings"], &bindings))
	lost := regexp.MustCompile(`"events"|"lottery"|"tags"`)
	kept, err := json.Marshal(slices.DeleteFunc(bindings, func(b json.RawMessage) bool { return lost.Match(b) }))
	require.NoError(t, err)
	return bytes.Replace(export, file["bindings"], kept, 1)
}
