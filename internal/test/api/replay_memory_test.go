package api_test

// Goal: Replay holds a bounded number of bytes, however large the dead letters are. Method: a backend whose moves wait.

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

type slowMoves struct {
	backend.Backend
	resume chan struct{}
}

func (s slowMoves) Replay(ctx context.Context, moves []backend.Revision) ([]backend.ReplayOutcome, error) {
	<-s.resume
	return s.Backend.Replay(ctx, moves)
}

func TestReplayBoundsTheBytesInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const letters = 5
		b, body := brokertest.Open(t, bourse.Options{}, bourse.Queue{Name: "q"}), strings.Repeat("x", 4<<20)
		for range letters {
			brokertest.Send(t, b, "q", body)
			d, err := b.Get(t.Context(), "q")
			require.NoError(t, err)
			require.NoError(t, d.Reject("no"))
		}
		synctest.Wait()
		parts := backend.PartsOf(b)
		moves, read := slowMoves{parts.Backend, make(chan struct{})}, make(chan bool, letters)
		slow := backend.NewBroker(moves, parts.Clock, parts.Log).(*bourse.Broker)
		var held int
		go func() { // ends at once when Replay waits
			synctest.Wait()
			held = len(read)
			close(moves.resume)
		}()
		done, err := slow.Replay(t.Context(), bourse.ParkingQueue, bourse.ReplayOptions{Filter: func(*bourse.Browsed) bool {
			read <- true
			return true
		}})
		require.NoError(t, err)
		require.Equal(t, letters, done.Moved)
		require.Equal(t, 3, held, "two are in flight, and one waits for them")
	})
}
