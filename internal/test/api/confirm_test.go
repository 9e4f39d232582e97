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

// Goal: whoever waits for a confirm learns of its outcome, whenever they come. Method: several come while it is told, and each must
// find its channel closed and the outcome behind it.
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

// A confirm that waits has one channel, the same for all.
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
