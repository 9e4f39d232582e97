package flow_test

// Goal: a flow waits for the handler of a cancelled step and learns of its success, however the handler extends and acks. Method: a handler
// in a synctest bubble that outlasts the timeout of its flow.

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

// runCancelledStep lets h run the only step of a flow that times out after a second, and returns the final counts.
func runCancelledStep(t *testing.T, b *bourse.Broker, h bourse.Handler) flow.Counts {
	brokertest.StartQueues(t, b, map[string]int{"q": 1}, func(ctx context.Context, d *bourse.Delivery) error {
		if d.ID == "f/"+flow.OnFailure {
			return nil
		}
		return h(ctx, d)
	}, bourse.WorkOptions{Concurrency: 2})
	f := flow.Flow{ID: "f", Timeout: time.Second, OnFailure: flow.NewJob(number, 0), Steps: []flow.Step{step("charge")}}
	_, err := flow.Start(t.Context(), b, f)
	require.NoError(t, err)
	s, err := flow.Wait(t.Context(), b, "f")
	require.NoError(t, err)
	brokertest.Elapse(time.Hour) // The handler must return even if the flow has not waited for it.
	require.Equal(t, flow.Cancelled, s.State)
	return s.Counts
}

func TestACancelledStepExtendsAndAcksWithAContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := brokertest.Open(t, bourse.Options{}, bourse.Queue{Name: "q", AckDeadline: time.Minute})
		counts := runCancelledStep(t, b, func(ctx context.Context, d *bourse.Delivery) error {
			ctx = context.WithoutCancel(ctx)
			for range 4 {
				time.Sleep(30 * time.Second)
				_ = d.ExtendContext(ctx, time.Minute) // It reports the cancellation.
			}
			return d.AckContext(ctx)
		})
		require.Equal(t, flow.Counts{Total: 1, Done: 1}, counts)
	})
}

func TestACancelledStepSucceedsBehindAnInbox(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := brokertest.Open(t, bourse.Options{}, bourse.Queue{Name: "q", Inbox: bourse.InboxMemory{Window: time.Hour}})
		inbox, err := b.InboxContext(t.Context(), "q")
		require.NoError(t, err)
		counts := runCancelledStep(t, b, inbox.Handle(func(context.Context, *bourse.Delivery) error {
			time.Sleep(30 * time.Second)
			return nil
		}))
		require.Equal(t, flow.Counts{Total: 1, Done: 1}, counts)
	})
}
