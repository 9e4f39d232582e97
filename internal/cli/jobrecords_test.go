package cli

// Goal: the CLI finds, shows and erases the records of jobs wherever the broker is, and loses no large value.

import (
	"bytes"
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

func TestJobRecords(t *testing.T) {
	everywhere(t, func(t *testing.T, p testBroker) {
		p.with(func(b *bourse.Broker) {
			require.NoError(t, b.Declare(ctx, bourse.JobQueue("work")))
			take := func(id, customer string) *bourse.Delivery {
				_, err := b.Enqueue(ctx, "work", bourse.Message{ID: id, GroupID: customer, Body: []byte(`{"Customer":` + customer + `}`)})
				require.NoError(t, err)
				d, err := b.Get(ctx, "work")
				require.NoError(t, err)
				return d
			}
			require.NoError(t, take("good", "42").AckSync(ctx))
			require.NoError(t, take("other", "420").AckSync(ctx))
			require.NoError(t, take("bad", "42").Reject("no\x1b[2J"))
			testenv.Until(t, func() bool {
				s, err := b.QueueStatsContext(ctx, "work")
				return err == nil && s.Dead == 1 && s.Dying == 0
			})
		})
		found := func(filter ...string) []any {
			return column(t, p.ok(append([]string{"jobs", "-json", "-queue", "work"}, filter...)...), "message_id")
		}
		require.Equal(t, []any{"bad", "good"}, found("-arg", "Customer=42"))
		require.Equal(t, []any{"other"}, found("-group", "420", "-since", "2001-01-01T00:00:00Z"))
		require.Equal(t, []any{"good"}, found("-state", "done", "good"))
		require.Regexp(t, `work +bad +- +dead +1 +no\\x1b\[2J +{"Customer":42}\n$`, p.ok("jobs", "-queue", "work", "-error", "NO"))
		require.Regexp(t, `attempt 1 at .*: rejected after .*PID \d+\n  no\\x1b\[2J\n\narguments:\n\n{"Customer":42}\n$`, p.ok("jobs", "bad"))
		require.Regexp(t, `\nenqueued +\d`, p.ok("jobs", "good"))
		require.Regexp(t, `\ndied +\d`, p.ok("jobs", "bad"))
		require.NotContains(t, p.ok("jobs", "bad"), "enqueued")
		p.fails("such as Customer=42", "jobs", "-arg", "42")

		p.fails("either", "erase", "work")
		p.fails("either", "erase", "work", "good", "-all")
		p.fails("is empty", "erase", "work", "")
		p.ok("erase", "work", "good")
		p.fails("not found", "jobs", "good")
		require.Equal(t, []any{"bad", "other"}, found())
		p.ok("erase", "work", "-all")
		if p.b == nil {
			for name, content := range brokertest.ReadFiles(t, p.dir) {
				require.False(t, bytes.Contains(content, []byte(`{"Customer":420}`)), name)
			}
		}
		require.Equal(t, []any{"bad"}, found())
	})
}

func TestRecordShowsInterruptionAndUnknownKind(t *testing.T) {
	p := running(t, filled(t))
	require.NoError(t, p.b.Declare(ctx, bourse.JobQueue("work")))
	_, err := p.b.Enqueue(ctx, "work", bourse.Message{ID: "mail"})
	require.NoError(t, err)
	working, stop := context.WithCancel(ctx)
	defer stop()
	require.NoError(t, p.b.Work(working, "work", func(context.Context, *bourse.Delivery) error {
		stop()
		return context.Canceled
	}, bourse.WorkOptions{}))
	require.Regexp(t, `state +waiting\nattempt +1 of 21\n(?s:.*)attempt 1 at .*: interrupted after .*PID \d+\n`, p.ok("jobs", "mail"))

	require.NoError(t, p.b.WorkOne(ctx, "work", bourse.Mux(), bourse.WorkOptions{}))
	testenv.Until(t, func() bool { // a search can miss a job that becomes due meanwhile
		return strings.Contains(p.ok("jobs", "-queue", "work"), " (unknown kind) ")
	})
}

func TestLargestSignal(t *testing.T) {
	testenv.NotQuick(t)
	p := testBroker{t: t, dir: filled(t)}
	var shard string
	p.with(func(b *bourse.Broker) {
		require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "work", Shards: 2, Status: bourse.StatusMemory{Window: time.Hour}}))
		require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "work", ID: "j"}))
		m, err := inspect.Find(ctx, b, "work", "j")
		require.NoError(t, err)
		shard = m.Shard
	})
	value := `"` + strings.Repeat("x", durable.ValueBytesLimit-2) + `"`
	require.Less(t, len(p.ok("signal", "work", "j", "go", "-file", saved(t, value+"\n"))), 2*maxShownValue)
	require.Contains(t, p.ok("status", "work", "j"), "(1.0 MiB;")
	require.Contains(t, p.ok("jobs", "j"), "(1.0 MiB;")
	require.Greater(t, len(p.ok("jobs", "j", "-json")), len(value))
	require.Equal(t, 1, strings.Count(p.ok("dump"), value))

	var out strings.Builder
	require.Equal(t, exitOK, runOn(console{ctx, nil, &out, &out}, []string{"dump", "-queue", shard, p.dir}))
	require.Equal(t, 1, strings.Count(out.String(), value))
}
