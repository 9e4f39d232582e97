package crossing

import (
	"bytes"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

// numberedQueues are declared before the backup.
var numberedQueues = []bourse.Declaration{
	bourse.Queue{Name: "plain"}, bourse.Queue{Name: "sharded", Shards: 2}, bourse.Queue{Name: "single", SingleActiveConsumer: true},
}

// handles is what a program keeps of the time after a backup.
type handles struct {
	locators []bourse.Locator // parsed from their tokens, and built from their numbers
	marks    map[string]bourse.Mark
	epoch    uint64
}

// RunRestores takes a backup of b, and restores it twice, the second time gzipped. All three brokers do the same afterwards. None may take
// what another has issued for its own, and each must know the locators of the messages in the backup. It closes the brokers.
func RunRestores(t *testing.T, b *bourse.Broker, restore func(archive []byte) *bourse.Broker) {
	ctx := t.Context()
	require.NoError(t, b.Declare(ctx, numberedQueues...))
	kept := slices.Concat(publishNumbered(t, b, "plain"), publishNumbered(t, b, "sharded"))
	var backup bytes.Buffer
	require.NoError(t, b.Backup(ctx, &backup))
	earlier := []handles{goOn(t, b)}
	require.NoError(t, b.Close())

	padded := append(brokertest.Gzip(t, backup.Bytes()), make([]byte, 100)...)
	for _, archive := range [][]byte{backup.Bytes(), padded} {
		b = restore(archive)
		now := goOn(t, b)
		for _, h := range earlier {
			for _, l := range h.locators {
				require.ErrorIs(t, b.Cancel(ctx, l), bourse.ErrNotFound, "message %d of %s", l.Seq, l.Queue)
			}
		}
		require.Greater(t, now.epoch, earlier[0].epoch)
		for queue, mark := range earlier[0].marks {
			require.Len(t, browseSince(t, b, queue, mark), numberedMessages, "an earlier mark of %s covers no new message", queue)
		}
		for _, l := range slices.Concat(kept, now.locators[:1]) {
			require.NoError(t, b.Cancel(ctx, l), "message %d of %s", l.Seq, l.Queue)
		}
		earlier = append(earlier, now)
		require.NoError(t, b.Close())
	}
}

// goOn uses each kind of number.
func goOn(t *testing.T, b *bourse.Broker) handles {
	ctx := t.Context()
	h := handles{marks: map[string]bourse.Mark{}}
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "later"}))
	for _, queue := range []string{"plain", "sharded", "later"} {
		for _, l := range publishNumbered(t, b, queue) {
			h.locators = append(h.locators, l)
			if queue == "plain" {
				h.locators = append(h.locators, bourse.Locator{Queue: queue, Seq: l.Seq})
			}
		}
		mark, err := b.Mark(ctx, queue)
		require.NoError(t, err)
		h.marks[queue] = mark
	}
	delete(h.marks, "later") // a mark does not tell apart the queues of one name
	brokertest.Send(t, b, "single", "job")
	s := brokertest.Consume(t, b, "single", 1)
	h.epoch = brokertest.Next(t, s).Epoch()
	require.NoError(t, s.Close())
	return h
}

const numberedMessages = 4

// publishNumbered publishes messages, and returns their parsed tokens.
func publishNumbered(t *testing.T, b *bourse.Broker, queue string) (all []bourse.Locator) {
	mark, err := b.Mark(t.Context(), queue)
	require.NoError(t, err)
	for range numberedMessages {
		require.NoError(t, b.Publish(t.Context(), bourse.Message{RoutingKey: queue}))
	}
	for _, l := range browseSince(t, b, queue, mark) {
		parsed, err := bourse.ParseLocator(queue, l.Token())
		require.NoError(t, err)
		all = append(all, parsed)
	}
	require.Len(t, all, numberedMessages)
	return all
}

func browseSince(t *testing.T, b *bourse.Broker, queue string, mark bourse.Mark) (all []bourse.Locator) {
	for m, err := range b.Browse(t.Context(), queue, bourse.BrowseOptions{Since: mark}) {
		require.NoError(t, err)
		all = append(all, m.Locator)
	}
	return all
}
