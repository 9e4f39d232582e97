package server

// Goal: the slots for large results bound memory, except for calls that only wait, and are all freed afterwards.

import (
	"context"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestUnsentResultsKeepTheirSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newResultSlots()
		var unsent []func()
		for i := range maxResults {
			built, sent, err := s.take(t.Context(), strconv.Itoa(i))
			require.NoError(t, err)
			built()
			unsent = append(unsent, sent)
		}
		long, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		_, _, err := s.take(long, "other")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		for _, sent := range unsent {
			sent()
		}
		require.Empty(t, s.queues)
		require.Empty(t, s.session)
	})
}
