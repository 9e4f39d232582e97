package consumer

// Goal: a consumer at a proxy gets each delivery once, and hosts of other releases can feed it. Method: two replicas of harness_test.go on
// one log, with the batches passed by hand; a batch as released versions encode it.

import (
	"encoding/hex"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

func TestAProxyThatChangesItsHostMissesAndRepeatsNothing(t *testing.T) {
	host, proxy := openTestReplica(t), newTestReplica()
	proxy.log.Open(host.log.Engine())
	proxy.state.SwitchRoleLocked()
	receive := func(f logapi.Feed) { require.NoError(t, proxy.set.Receive(f.Take(true)(nil))) }

	first := host.feeds.Open(testSession, func() {})
	receive(first)
	c := proxy.attach(t, 3)
	host.publish(t, "a")
	receive(first)
	_, bodies := take(t, c, 10)
	require.Equal(t, "a", bodies, "the message comes with its delivery")

	host.publish(t, "b")
	first.Close()
	receive(host.feeds.Open(testSession, func() {}))
	ds, err := c.Take(nil, 10)
	require.NoError(t, err)
	require.Len(t, ds, 1)
	require.EqualValues(t, 2, ds[0].Tag)
}

func TestFeedKeepsItsEncoding(t *testing.T) {
	const released = "1a1b1e01010102030405060708090a0b000000000000000c0000000000000004000000626f6479011011121314" +
		"010001011501161701010102030405060708090a0b000000000000000c000000000000000118"
	effect := machine.Effect{
		Kind: machine.EffectDeliver, Part: 1, Level: 2, Consumer: 3, Tag: 4, Slot: 5, Seq: 6, Ref: 7, Size: 8, Deliveries: 9, Failures: 10,
		At: 11, Arrived: 12,
	}
	want := feedBatch{
		clock: machine.Clock{Ahead: 13, Offset: -14}, now: 15, effects: []machine.Effect{effect}, messages: [][]byte{[]byte("body")},
		views: []queueView{{consumer: 16, deliverable: 17, unacked: 18, peers: 19, rateOpens: 20, grouped: true}},
		first: true, queues: []model.QueueID{21},
		states: []consumerState{{consumer: 22, epoch: 23, unacked: []machine.Effect{effect}, holds: []uint64{24}}},
	}
	encoded := want.appendTo(nil, func(dst []byte, _ *machine.Effect) []byte { return append(dst, "body"...) })
	require.Equal(t, released, hex.EncodeToString(encoded))
	got, err := decodeFeedBatch(encoded)
	require.NoError(t, err)
	require.Equal(t, want, got)
}
