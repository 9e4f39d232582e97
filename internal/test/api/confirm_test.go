package api_test

import (
	"context"
	"errors"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
)

// Goal: every goroutine that waits for a Confirm learns its outcome, whenever it begins to wait. Method: several goroutines race with the
// resolution, and each must find the channel closed and the outcome set.
func TestConfirmFindsWhoWaits(t *testing.T) {
	refused := errors.New("refused")
	for range 200 {
		c := new(bourse.Confirm)
		var all sync.WaitGroup
		start := make(chan struct{})
		for range 3 {
			all.Go(func() {
				<-start
				<-c.Done()
				require.ErrorIs(t, c.Err(), refused)
				require.ErrorIs(t, c.Wait(context.Background()), refused)
			})
		}
		require.NoError(t, c.Err())
		all.Go(func() {
			<-start
			(*backend.Confirm)(c).Resolve(refused)
		})
		close(start)
		all.Wait()
	}
}

// A pending Confirm returns the same channel to all callers.
func TestConfirmHasOneChannel(t *testing.T) {
	c := new(bourse.Confirm)
	first := c.Done()
	require.Equal(t, first, c.Done())
	select {
	case <-first:
		t.Fatal("done before its outcome")
	default:
	}
	(*backend.Confirm)(c).Resolve(nil)
	<-first
	<-c.Done()
	require.NoError(t, c.Wait(context.Background()))
}
