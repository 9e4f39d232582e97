package otelbourse_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/trace"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/otelbourse"
)

func TestEachJobOfACallHasItsSpans(t *testing.T) {
	run(t, otelbourse.Options{}, func(t *traced) {
		kind := bourse.Kind[string]{Name: "outcome", Queue: "q"}
		for _, outcome := range []string{"ack q", "reject q"} {
			_, err := kind.Enqueue(t.ctx, t.b, outcome)
			require.NoError(t, err)
		}
		want := map[string]trace.SpanID{}
		h := kind.HandleMany(bourse.Many{Size: 2}, func(_ context.Context, jobs []bourse.Job[string]) error {
			assert.Len(t, jobs, 2)
			for _, j := range jobs {
				want[j.Args] = trace.SpanContextFromContext(j.Context()).SpanID()
			}
			jobs[1].Fail(bourse.Reject(errors.New("bad")))
			return nil
		})
		_, err := t.b.StartWork(t.ctx, "q", h.Handler, bourse.WorkOptions{Concurrency: 2})
		require.NoError(t, err)
		synctest.Wait()
		parents := map[string]trace.SpanID{}
		for _, s := range t.exporter.GetSpans() {
			if _, isOutcome := want[s.Name]; isOutcome {
				parents[s.Name] = s.Parent.SpanID()
			}
		}
		require.Equal(t, want, parents)
		require.NotEqual(t, want["ack q"], want["reject q"])
	})
}
