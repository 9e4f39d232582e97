package boursetest_test

// Goal: RunFlow and RequireFlow know how a flow has ended, even if other jobs have taken the clock past its retention.

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/boursetest"
	"github.com/boursemq/bourse/flow"
)

func TestAFlowIsFoundAfterItsRetention(t *testing.T) {
	const week = 7 * 24 * time.Hour
	first := flow.NewStep("fetch", fetch, "")
	expiring := flow.NewStep("small", resize.With(bourse.Message{RoutingKey: "unserved", TTL: time.Hour}), 1)
	for name, c := range map[string]struct {
		flow flow.Flow
		wait time.Duration
		want flow.State
	}{
		"next week":         {flow.Flow{Steps: []flow.Step{first}}, week, flow.Done},
		"a short retention": {flow.Flow{Steps: []flow.Step{first}, Retention: time.Second}, 2 * time.Second, flow.Done},
		"ended by a timer":  {flow.Flow{Steps: []flow.Step{first, expiring}}, week, flow.Failed},
	} {
		t.Run(name, func(t *testing.T) {
			b := boursetest.New(t, bourse.Queue{Name: "images"}, bourse.Queue{Name: "unserved"})
			b.Handle("images", func(ctx context.Context, d *bourse.Delivery) error {
				if _, _, isStep := flow.Of(d.Message); !isStep {
					return nil
				}
				_, err := b.Enqueue(ctx, "images", bourse.Message{Delay: c.wait})
				return err
			}, bourse.WorkOptions{})
			status := b.RunFlow(c.flow)
			require.Equal(t, c.want, status.State)
			b.RequireEmpty("images")
			_, err := flow.Get(t.Context(), b.Broker, status.ID)
			require.ErrorIs(t, err, bourse.ErrNotFound)
			b.RequireFlow(status.ID, c.want)

			c.flow.ID = "started by the program"
			_, err = flow.Start(t.Context(), b.Broker, c.flow)
			require.NoError(t, err)
			b.RunFor(2 * week)
			b.RequireFlow(c.flow.ID, c.want)
		})
	}
}
