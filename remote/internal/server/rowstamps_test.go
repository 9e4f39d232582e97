package server

// Goal: the stamps of an outbox's rows pass through a server, do no harm to one that does not know them, and give a client no new power.

import (
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

func withClientOfQueue(t *testing.T, f func(t *testing.T, b, c *bourse.Broker)) {
	brokertest.Bubble(t, bourse.Options{}, []bourse.Declaration{bourse.Queue{Name: "q"}}, func(t *testing.T, b *bourse.Broker) {
		c := clientOf(t, b, slog.New(slog.DiscardHandler))
		defer func() { require.NoError(t, c.Close()) }()
		f(t, b, c)
	})
}

func TestRowStampsByServer(t *testing.T) {
	for name, want := range map[string]uint64{"new": 1, "old": 2} {
		t.Run(name, func(t *testing.T) {
			if name == "old" {
				WithoutFeature(t, protocol.KeepOrigin.Name)
			}
			withClientOfQueue(t, func(t *testing.T, b, c *bourse.Broker) {
				ctx := backend.WithRowStamps(t.Context(), []model.Stamp{model.RowStamp(1, 1)})
				for range 2 {
					require.NoError(t, c.PublishAtomic(ctx, []bourse.Message{{RoutingKey: "q"}}))
				}
				require.EqualValues(t, want, brokertest.Stats(t, b, "q").Enqueued)
			})
		})
	}
}

func TestWrongRowStampsAreRefused(t *testing.T) {
	withClientOfQueue(t, func(t *testing.T, _, c *bourse.Broker) {
		row := model.RowStamp(1, 1)
		for _, stamps := range [][]model.Stamp{{row, row}, {{Sender: 1, Seq: 1}}, {{Floor: row.Floor}}} {
			err := c.PublishAtomic(backend.WithRowStamps(t.Context(), stamps), []bourse.Message{{RoutingKey: "q"}})
			require.ErrorIs(t, err, bourse.ErrInvalid)
		}
	})
}

// The floor of a row's stamp is above all that a client issues, so that client's publishes would count as late copies.
func TestARowDoesNotShareTheSenderOfAClient(t *testing.T) {
	withClientOfQueue(t, func(t *testing.T, b, c *bourse.Broker) {
		ms := []bourse.Message{{RoutingKey: "q"}}
		require.NoError(t, c.PublishAtomic(backend.WithRowStamps(t.Context(), []model.Stamp{model.RowStamp(7, 1)}), ms))
		_, err := c.SubmitBatch(backend.WithRowStamps(t.Context(), []model.Stamp{model.RowStamp(7, 2)}), ms)
		require.NoError(t, err)
		ofClient := model.MessageID{Stamp: &model.Stamp{Sender: 7, Seq: 1}}
		require.NoError(t, backend.PartsOf(b).Backend.RelayAtomic(t.Context(), []model.Message{{RoutingKey: "q"}}, ofClient))
		require.EqualValues(t, 3, brokertest.Stats(t, b, "q").Enqueued)
	})
}
