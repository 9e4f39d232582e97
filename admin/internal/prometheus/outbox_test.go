package prometheus_test

// Goal: a scrape has the metrics of an outbox, and neither depends on its database nor puts load on it. Method: outboxes that count their
// reads or hang, in virtual time.

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/prometheus"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/test/admintest"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

func addOutbox(b *bourse.Broker, read func(context.Context) backend.OutboxStats) {
	backend.PartsOf(b).Outboxes.Add(backend.Outbox{
		Gone: func() bool { return false },
		Read: func(ctx context.Context) (backend.OutboxStats, bool) { return read(ctx), true },
	})
}

func addIdleOutbox(b *bourse.Broker) {
	addOutbox(b, func(context.Context) backend.OutboxStats { return backend.OutboxStats{Table: "jobs", Up: true} })
}

func TestOutboxMetrics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := brokertest.Open(t, bourse.Options{})
		h := prometheus.NewHandler(b, prometheus.Options{MaxQueues: maxQueues})
		require.NotContains(t, admintest.Scrape(t, h).Text, "outbox")
		reads := 0
		addOutbox(b, func(context.Context) backend.OutboxStats {
			reads++
			return backend.OutboxStats{Table: "jobs", Up: true, Active: true, Rows: 3, Held: 2, Oldest: time.Minute}
		})
		addIdleOutbox(b)
		addOutbox(b, func(ctx context.Context) backend.OutboxStats {
			<-ctx.Done()
			return backend.OutboxStats{Table: "hangs"}
		})
		for range 3 {
			s := admintest.Scrape(t, h)
			s.Has(t, map[string]float64{
				`outbox_up{table="jobs"}`: 1, `outbox_relay_active{table="jobs"}`: 1, `outbox_rows{table="jobs"}`: 3,
				`outbox_held_rows{table="jobs"}`: 2, `outbox_oldest_age_seconds{table="jobs"}`: 60, `outbox_up{table="hangs"}`: 0,
			})
			require.NotContains(t, s.Series, `outbox_oldest_age_seconds{table="hangs"}`)
			time.Sleep(600 * time.Millisecond)
		}
		require.Equal(t, 2, reads)
	})
}
