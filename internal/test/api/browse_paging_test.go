package api_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
)

// Goal: Browse does not hold 64 large bodies at once, and loses no message between short pages. Method: a message that is cancelled during
// the iteration still comes only if it was read ahead.
func TestBrowsePagesAreBoundedByBytes(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Queue{Name: "q"})
	for i := range 6 {
		m := bourse.Message{RoutingKey: "q", ID: fmt.Sprint(i + 1), Body: make([]byte, backend.PageBytes/2)}
		require.NoError(t, b.Publish(ctx, m))
	}
	var got []string
	for m, err := range b.Browse(ctx, "q", bourse.BrowseOptions{}) {
		require.NoError(t, err)
		got = append(got, m.ID)
		if len(got) == 1 {
			require.NoError(t, b.Cancel(ctx, bourse.Locator{Queue: "q", Seq: 4}))
		}
	}
	require.Equal(t, []string{"1", "2", "3", "5", "6"}, got)
}

// Goal: a Replay into another log does not copy the stale content of a page. Method: the filter changes the messages after they were read.
func TestReplayIntoAnotherLogAfterAChange(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Queue{Name: "q", Transient: true})
	die(t, b, "q", "1", "2")
	change := func(m *bourse.Browsed) bool {
		if m.ID == "2" {
			require.NoError(t, b.Cancel(ctx, m.Locator))
		} else {
			require.NoError(t, b.Edit(ctx, m.Locator, func(m *bourse.Message) error { m.Body = []byte("new"); return nil }))
		}
		return true
	}
	require.Equal(t, bourse.Replayed{Moved: 1, Skipped: 1}, replay(t, b, bourse.ParkingQueue, bourse.ReplayOptions{Filter: change}))
	require.Equal(t, "ready:new ", seen(t, b, "q"))
}

// Goal: a listing that is complete ends without an error. Method: the queue is deleted while the caller has its last message.
func TestBrowseEndsWithItsLastPage(t *testing.T) {
	b := open(t, bourse.Options{}, bourse.Queue{Name: "q"})
	require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q"}))
	seen := 0
	for _, err := range b.Browse(ctx, "q", bourse.BrowseOptions{}) {
		require.NoError(t, err)
		require.NoError(t, b.Delete(ctx, bourse.Queue{Name: "q"}))
		seen++
	}
	require.Equal(t, 1, seen)
}
