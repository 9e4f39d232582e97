package cli

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestASignalEndsAStartThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		errOpened := errors.New("the open has returned")
		takes := func(d time.Duration) func() (Served, error) {
			return func() (Served, error) { time.Sleep(d); return Served{}, errOpened }
		}
		ctx, signal := context.WithCancel(t.Context())
		_, err := openUnlessStopped(ctx, takes(time.Hour))
		require.ErrorIs(t, err, errOpened, "a long replay")
		signal()
		_, err = openUnlessStopped(ctx, takes(time.Second))
		require.ErrorIs(t, err, errOpened)
		_, err = openUnlessStopped(ctx, takes(time.Hour))
		require.ErrorIs(t, err, context.Canceled)
		time.Sleep(time.Hour)
	})
}
