package dbtest_test

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/internal/jobs/stepcontext"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/outbox"
)

// Each step fails once after its Once, so each is repeated.
func TestOnceAppliesOnceInEachStepOfADurableJob(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		in.declare(bourse.Queue{Name: "unique", Dedup: untilDone, MaxRetries: 5, Retry: bourse.Backoff{Min: time.Millisecond}})
		var applied []string
		var last bourse.Message
		handler := unique.Handle(durable.Handler(func(ctx context.Context, r *durable.Run, _ string) error {
			last = r.Delivery().Message
			for _, name := range []string{"a", "b"} {
				_, err := durable.Step(ctx, r, name, func(ctx context.Context) (int, error) {
					err := in.box.Once(ctx, r.Delivery(), func(*sql.Tx) error {
						applied = append(applied, name)
						return nil
					})
					if err == nil && r.Delivery().Failures == 0 {
						err = errPlanned
					}
					return 0, err
				})
				if err != nil {
					return err
				}
			}
			return nil
		}))
		attempts := func(n int) {
			for range n {
				in.until("it is ready", func() bool { return brokertest.Stats(t, in.b, "unique").Ready == 1 })
				_ = in.b.WorkOne(t.Context(), "unique", bourse.Mux(handler), bourse.WorkOptions{})
			}
		}
		m, err := unique.Message("ann")
		require.NoError(t, err)
		in.run()
		in.relayed(m)
		attempts(3)
		require.Equal(t, []string{"a", "b"}, applied)

		require.NoError(t, in.b.Publish(t.Context(), last))
		attempts(1)
		in.relayed(m) // a duplicate of a job that is under way
		attempts(2)
		require.Len(t, applied, 2, "a copy skips all steps")

		require.NoError(t, in.b.Publish(t.Context(), last))
		attempts(3)
		require.Equal(t, []string{"a", "b", "a", "b"}, applied, "a copy that stands in applies all steps")
	})
}

func TestOnceOutsideTheStepsSkipsNoStep(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		in.declare(bourse.Queue{Name: "unique", Dedup: untilDone})
		var applied []string
		once := func(ctx context.Context, d *bourse.Delivery, name string) error {
			return in.box.Once(ctx, d, func(*sql.Tx) error {
				applied = append(applied, name)
				return nil
			})
		}
		other := &bourse.Delivery{Queue: "other", Message: bourse.Message{ID: "other"}}
		var last bourse.Message
		handler := unique.Handle(durable.Handler(func(ctx context.Context, r *durable.Run, _ string) error {
			d := r.Delivery()
			last = d.Message
			require.NoError(t, errors.Join(once(ctx, d, "outside"), once(ctx, other, "other")))
			_, err := durable.Step(ctx, r, "a", func(ctx context.Context) (int, error) { return 0, once(ctx, d, "step") })
			if err == nil && !d.Redelivered() {
				err = errPlanned
			}
			return err
		}))
		runTwice := func() {
			for range 2 {
				in.until("it is ready", func() bool { return brokertest.Stats(t, in.b, "unique").Ready == 1 })
				_ = in.b.WorkOne(t.Context(), "unique", bourse.Mux(handler), bourse.WorkOptions{})
			}
		}
		m, err := unique.Message("ann")
		require.NoError(t, err)
		in.run()
		in.relayed(m)
		runTwice()
		require.NoError(t, in.b.Publish(t.Context(), last)) // a copy
		runTwice()
		require.Equal(t, []string{"outside", "other", "step"}, applied)
	})
}

// inStep returns the context of a step of a durable job.
func inStep(t *testing.T, job, name string) context.Context {
	return stepcontext.With(t.Context(), stepcontext.Step{Job: job, Name: name})
}

// appliesInStep is applies for a step. Two jobs with the same delivery are copies of one message.
func (in *instance) appliesInStep(d *bourse.Delivery, job, name string) (called bool) {
	in.t.Helper()
	require.NoError(in.t, in.box.Once(inStep(in.t, job, name), d, func(*sql.Tx) error {
		called = true
		return nil
	}))
	return called
}

// records returns a function for each record of Once, which deletes it.
func (in *instance) records() (deletes []func()) {
	for _, table := range []string{"bourse_outbox_once", "bourse_outbox_runs"} {
		for _, id := range in.column("SELECT id FROM " + table) {
			deletes = append(deletes, func() { in.exec("DELETE FROM "+table+" WHERE id = ?", []byte(id)) })
		}
	}
	return deletes
}

// onEachPruning calls check after record, with each subset of the records deleted.
func (in *instance) onEachPruning(record, check func()) {
	for subset, subsets := 0, 1; subset < subsets; subset++ {
		in.exec("DELETE FROM bourse_outbox_once")
		in.exec("DELETE FROM bourse_outbox_runs")
		record()
		all := in.records()
		subsets = 1 << len(all)
		for i, prune := range all {
			if subset>>i&1 == 1 {
				prune()
			}
		}
		check()
	}
}

func TestNoPruningSkipsALaterStep(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		for _, id := range []string{"plain", "unique-0123456789abcdef0123456789abcdef"} {
			d := delivery("q", id)
			in.onEachPruning(func() { require.True(t, in.appliesInStep(d, "job", "a")) }, func() {
				require.True(t, in.appliesInStep(d, "job", "b"))
				require.False(t, in.appliesInStep(d, "job", "b"))
				require.False(t, in.appliesInStep(d, "copy", "b"))
			})
		}
	})
}

func TestACopySkipsAsLongAsTheLastStepIsRemembered(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		clock := brokertest.NewClock()
		in = in.with(openBroker(t, bourse.Options{Clock: clock}), outbox.Options{})
		d := delivery("q", "id")
		require.True(t, in.appliesInStep(d, "job", "a"))
		clock.Advance(outbox.DefaultRemember)
		require.True(t, in.appliesInStep(d, "job", "b"))
		clock.Advance(time.Second)
		in.run()
		in.until("it is pruned", func() bool { return len(in.column("SELECT id FROM bourse_outbox_once")) == 1 })
		in.idle(time.Second)
		require.False(t, in.appliesInStep(d, "copy", "b"))
	})
}

// The records are those that 3b12fdf3 writes in the first step of a job.
func TestTheDecisionOfAnEarlierReleaseCounts(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		d := delivery("q", "id")
		recordAt := func(at time.Time) {
			for _, parts := range [][]string{{"", "decided", "job"}, {"q", "id", "", ""}, {"", "applies", "job"}, {"", "step", "job", "a"}} {
				var text []byte
				for _, part := range parts {
					text = append(append(text, byte(len(part))), part...)
				}
				key := sha256.Sum256(text)
				in.exec("INSERT INTO bourse_outbox_once (id, created) VALUES (?, ?)", key[:16], at.UnixMicro())
			}
		}
		recordAt(time.Now())
		require.False(t, in.appliesInStep(d, "copy", "b"))
		require.False(t, in.appliesInStep(d, "job", "a"))
		require.True(t, in.appliesInStep(d, "job", "b"))

		in.onEachPruning(func() { recordAt(time.Now().Add(-outbox.DefaultRemember - time.Second)) }, func() {
			require.True(t, in.appliesInStep(d, "job", "b"))
		})
	})
}

func TestEachGenerationOfAJobAppliesOnce(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		applied := func(d *bourse.Delivery, job string) (generations []int64) {
			for generation := range int64(3) {
				step := stepcontext.Step{Job: fmt.Sprint(job, generation), Generation: generation, Name: "a"}
				require.NoError(t, in.box.Once(stepcontext.With(t.Context(), step), d, func(*sql.Tx) error {
					generations = append(generations, generation)
					return nil
				}))
			}
			return generations
		}
		in.declare(bourse.Queue{Name: "unique", Dedup: untilDone})
		in.run()
		in.relayed(runOf("1"))
		d := in.next("unique")
		require.Equal(t, []int64{0, 1, 2}, applied(d, "job"))
		require.Empty(t, applied(d, "job"))
		require.Empty(t, applied(d, "copy"))

		require.NoError(t, in.b.Publish(t.Context(), d.Message))
		in.relayed(runOf("2"))
		require.Equal(t, []int64{0, 1, 2}, applied(in.next("unique"), "stand-in"))
	})
}
