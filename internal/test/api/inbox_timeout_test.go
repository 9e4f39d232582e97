package api_test

// Goal: a handler that succeeds after its timeout is acked behind an inbox too. Method: a handler that waits for it, in virtual time.

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

func TestInboxRecordsASuccessAfterTheTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := brokertest.Open(t, bourse.Options{}, bourse.Queue{Name: "q", Inbox: bourse.InboxMemory{Window: time.Hour}})
		brokertest.Send(t, b, "q", "slow")
		late := inboxOf(t, b, "q").Handle(func(ctx context.Context, _ *bourse.Delivery) error {
			<-ctx.Done()
			return nil
		})
		require.NoError(t, b.WorkOne(t.Context(), "q", late, bourse.WorkOptions{Timeout: time.Second}))
		synctest.Wait()
		require.EqualValues(t, 1, brokertest.Stats(t, b, "q").Done)
	})
}
