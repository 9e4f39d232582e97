package amqpargs

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/model"
)

// Existing fields stand in for new ones.
func TestNewSettingNeedsOnlyItsRow(t *testing.T) {
	plain := Declaration{}.Digest()
	before := Known
	t.Cleanup(func() { Known = before })
	Known = withPlainSettings([]model.Setting{
		{Name: "Concurrency", AMQP: "x-int"}, {Name: "Dedup.Window", AMQP: "x-time"},
		{Name: "AtomicSet", AMQP: "x-text"}, {Name: "BumpOnRedelivery", AMQP: "x-flag"},
	}, slices.Clone(Known))
	require.Equal(t, plain, Declaration{}.Digest(), "stored digests still match")

	d := Declaration{Arguments: Arguments{"x-int": int64(3), "x-time": int64(2000), "x-text": "set", "x-flag": true}}
	q := Convert(d)
	require.Equal(t, []any{3, 2 * time.Second, "set", true}, []any{q.Concurrency, q.Dedup.Window, q.AtomicSet, q.BumpOnRedelivery})
	for name, value := range d.Arguments {
		require.Contains(t, QueueValues(q, "classic"), Value{name, value})
		refused, _ := Declaration{Arguments: Arguments{name: 1.5}}.Check()
		require.Equal(t, name, refused)
	}
}

func TestPolicyChangesTheRequeuePosition(t *testing.T) {
	unlimited := Convert(Declaration{Arguments: Arguments{model.ArgQueueType: "quorum", model.ArgDeliveryLimit: int64(-1)}})
	have := unlimited
	have.Retry = bourse.Backoff{}
	require.Contains(t, Changes(have, WithPolicySettings(have, unlimited)), "Retry.AtTail from false to true")
	for _, kept := range []bourse.Backoff{{Min: time.Second}, {Min: 1, Max: 1, Factor: 2, AtTail: true}} {
		have.Retry = kept
		require.Empty(t, Changes(have, WithPolicySettings(have, unlimited)))
	}
}
