package api_test

// Goal: TryPublish never waits for a consumer, AwaitRoom does, and the settings of machine.RulesAMQP are validated. Method: synctest
// bubbles, in which a call that blocks is a deadlock. The rest of the feature is in internal/test/jobtest and golden_amqp_test.go.

import (
	"bytes"
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/storage"
)

func TestTryPublishAtTheMemoryLimit(t *testing.T) {
	queues := []bourse.Declaration{bourse.Queue{Name: "q"}}
	opts := bourse.Options{MemoryLimit: 8 << 20, Compression: bourse.CompressOff}
	brokertest.Bubble(t, opts, queues, func(t *testing.T, b *bourse.Broker) {
		m, stored := bourse.Message{RoutingKey: "q", Body: make([]byte, 64<<10)}, 0
		confirm, err := b.TryPublish(ctx, m)
		for ; err == nil; confirm, err = b.TryPublish(ctx, m) {
			require.NoError(t, confirm.Wait(ctx))
			stored++
		}
		require.ErrorIs(t, err, bourse.ErrWouldBlock)
		require.ErrorIs(t, err, bourse.ErrMemoryFull)
		require.Equal(t, stored, brokertest.Stats(t, b, "q").Ready)
		require.ErrorIs(t, b.AwaitRoom(new(brokertest.NoWaitContext)), bourse.ErrMemoryFull)

		room := make(chan error, 1)
		go func() { room <- b.AwaitRoom(ctx) }() // ends after the purge
		synctest.Wait()
		require.Empty(t, room)
		_, err = b.TryPublish(ctx, m)
		require.ErrorIs(t, err, bourse.ErrWouldBlock, "behind a caller that waits")
		_, err = b.Purge(ctx, "q")
		require.NoError(t, err)
		require.NoError(t, <-room)
		confirm, err = b.TryPublish(ctx, m)
		require.NoError(t, err)
		require.NoError(t, confirm.Wait(ctx))
	})
}

func TestTryPublishAtAFullQueue(t *testing.T) {
	queues := []bourse.Declaration{bourse.Queue{Name: "full", MaxMessages: 1, Overflow: bourse.Block}, bourse.Queue{Name: "other"}}
	brokertest.Bubble(t, bourse.Options{MaxPending: 16}, queues, func(t *testing.T, b *bourse.Broker) {
		var confirms []*bourse.Confirm
		for {
			confirm, err := b.TryPublish(ctx, bourse.Message{RoutingKey: "full"})
			if err != nil {
				require.ErrorIs(t, err, bourse.ErrWouldBlock)
				require.NotErrorIs(t, err, bourse.ErrMemoryFull)
				break
			}
			confirms = append(confirms, confirm)
			require.Less(t, len(confirms), 1000)
			synctest.Wait()
		}
		confirm, err := b.TryPublish(ctx, bourse.Message{RoutingKey: "other"})
		require.NoError(t, err)
		require.NoError(t, confirm.Wait(ctx))
		s := brokertest.Consume(t, b, "full", 1)
		for _, confirm := range confirms {
			require.NoError(t, brokertest.Next(t, s).Ack())
			require.NoError(t, confirm.Wait(ctx))
		}
		synctest.Wait()
		require.Zero(t, brokertest.Stats(t, b, "full").Unacked, "the refused message is not stored")
	})
}

func TestAwaitRoomOnAFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := new(storage.MemFS)
		b, err := bourse.NewBroker(ctx, bourse.Options{Engine: brokertest.OnFS(t, fs), Compression: bourse.CompressOff})
		require.NoError(t, err)
		defer func() { require.NoError(t, b.Close()) }()
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
		fs.SetCapacity(fs.Used() + 1<<20)
		brokertest.FillUp(t, b, 0)
		require.ErrorIs(t, b.AwaitRoom(new(brokertest.NoWaitContext)), bourse.ErrDiskFull)
		synctest.Wait() // so that only AwaitRoom can notice the space that another program frees
		fs.SetCapacity(0)
		limited, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		require.NoError(t, b.AwaitRoom(limited))
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", Body: bytes.Repeat([]byte("x"), 4000)}))
	})
}

func TestAMQPFieldsAreValidated(t *testing.T) {
	b := brokertest.Open(t, bourse.Options{})
	for field, d := range map[string]bourse.Declaration{
		"Queue.DeleteOnCancel":             bourse.Queue{Name: "q", DeleteOnCancel: true, Transient: true},
		"Queue.Shards":                     bourse.Queue{Name: "q", DeleteOnCancel: true, Shards: 2},
		"Queue.AllowGet":                   bourse.Queue{Name: "q", AllowGet: true},
		"Queue.DeadLetter.DefaultExchange": bourse.Queue{Name: "q", DeadLetter: bourse.DeadLetter{DefaultExchange: true, Exchange: "x"}},
		"Queue.DeadLetter.EmptyKey":        bourse.Queue{Name: "q", DeadLetter: bourse.DeadLetter{EmptyKey: true}},
		"Queue.Note":                       bourse.Queue{Name: "q", Note: "\xff"},
		"Exchange.Note":                    bourse.Exchange{Name: "x", Note: "\xff"},
		"Schedule.Message.MoreKeys":        bourse.Schedule{Name: "s", Cron: "@daily", Message: bourse.Message{MoreKeys: []string{"k"}}},
	} {
		var invalid *bourse.InvalidError
		require.ErrorAs(t, b.Declare(ctx, d), &invalid, field)
		require.Equal(t, field, invalid.Field)
	}
}
