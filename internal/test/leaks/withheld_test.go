package leaks_test

// Goal: what is withheld says so, and cannot replace the real content. Method: a client that may configure a schedule but not read its
// message uses its copy in every way. It sends what a client would that does not know the mark.

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/remote"
)

func TestAWithheldScheduleRunsWithItsStoredMessage(t *testing.T) {
	inWorld(t, operator, func(w *world) {
		b := w.dial(&w.seen)
		for _, s := range []bourse.Schedule{daily, routed} {
			require.Equal(w, model.Withheld, string(w.copyOf(b, s.Name).Message.Body))
			id, err := b.RunSchedule(w.ctx, s.Name)
			require.NoError(w, err)
			job, err := inspect.Find(w.ctx, w.host, "payroll", id)
			require.NoError(w, err)
			require.Equal(w, []any{s.Message.Body, s.Message.GroupID, s.Message.Priority}, []any{job.Body, job.GroupID, job.Priority})
			require.Equal(w, s.Message.Headers["h"], job.Headers["h"])
			require.NotContains(w, job.Headers, model.WithheldHeader)
		}
	})
}

func TestOnlyWhoMayRunAScheduleCanPublishItsCopy(t *testing.T) {
	publisher := caller{may: func(a remote.Action, _ string) bool { return a == remote.Publish }}
	inWorld(t, publisher, func(w *world) {
		b := w.dial(&w.seen)
		m := w.copyOf(b, daily.Name).Message
		require.ErrorIs(w, b.Publish(w.ctx, m), remote.ErrDenied)
		require.ErrorIs(w, b.PublishAtomic(w.ctx, []bourse.Message{m}), bourse.ErrInvalid)
		require.ErrorIs(w, w.host.Publish(w.ctx, m), bourse.ErrInvalid)
		require.ErrorIs(w, b.CheckContext(w.ctx, daily), remote.ErrDenied, "a right guess must look like a wrong one")
	})
}

func TestACopyOfAScheduleNeverErasesItsMessage(t *testing.T) {
	inWorld(t, operator, func(w *world) {
		b := w.dial(&w.seen)
		stored := w.copyOf(w.host, daily.Name).Message
		s := w.copyOf(b, daily.Name)
		require.NoError(w, b.Declare(w.ctx, daily), "its author need not read it")
		require.NoError(w, b.CheckContext(w.ctx, s))
		require.NoError(w, b.Declare(w.ctx, s))
		s.Every *= 2
		require.NoError(w, b.Update(w.ctx, s))
		s.Every *= 2
		changes, err := b.Reconcile(w.ctx, bourse.ReconcileOptions{}, s)
		require.NoError(w, err)
		require.Len(w, changes, 1)

		edited, renamed := s, s
		edited.Message.Body = []byte("the headers are still withheld")
		renamed.Name = "other"
		other := brokertest.Open(w, bourse.Options{})
		for _, err := range []error{
			b.Update(w.ctx, edited), b.Declare(w.ctx, renamed), w.host.Update(w.ctx, s), w.host.Update(w.ctx, edited),
			other.Declare(w.ctx, s), errOf(other.Reconcile(w.ctx, bourse.ReconcileOptions{}, s)),
		} {
			require.ErrorIs(w, err, bourse.ErrInvalid)
			require.ErrorContains(w, err, "withheld")
		}
		now := w.copyOf(w.host, daily.Name)
		require.Equal(w, s.Every, now.Every)
		require.Equal(w, stored, now.Message)
	})
}

func TestTheCopyFollowsThePermission(t *testing.T) {
	inWorld(t, guest, func(w *world) {
		granted := make(chan struct{})
		w.caller.may = func(remote.Action, string) bool {
			select {
			case <-granted:
				return true
			default:
				return false
			}
		}
		b := w.dial(&w.seen)
		require.Equal(w, model.Withheld, string(w.copyOf(b, daily.Name).Message.Body))
		close(granted)
		require.Equal(w, daily.Message.Body, w.copyOf(b, daily.Name).Message.Body)
	})
}

func TestAWithheldScheduleCannotBeImportedOverHTTP(t *testing.T) {
	for _, form := range []string{"a view", "a client"} {
		inWorld(t, outsider, func(w *world) {
			w.request(handlers[form](w), "GET", "schedules", "")
			var list struct {
				Schedules []struct{ Settings json.RawMessage }
			}
			response := strings.TrimPrefix(string(w.seen.take()), "200 ")
			require.NoError(w, json.NewDecoder(strings.NewReader(response)).Decode(&list))
			settings := string(list.Schedules[0].Settings)
			require.Contains(w, settings, model.Withheld)
			other := admin.Handler(brokertest.Open(w, bourse.Options{}), admin.Options{BehindLogin: true})
			require.Equal(w, http.StatusBadRequest, w.request(other, "PUT", "schedules/"+daily.Name, settings))
			require.Contains(w, string(w.seen.take()), "withheld")
		})
	}
}

func TestWithheldOutcomesSaySo(t *testing.T) {
	inWorld(t, outsider, func(w *world) {
		b := w.dial(&w.seen)
		page, err := flow.Steps(w.ctx, b, "running", flow.StepOptions{Names: []string{"done", "dead", "retrying"}})
		require.NoError(w, err)
		require.ErrorIs(w, page.Steps[0].Decode(new(string)), remote.ErrDenied)
		status, err := flow.Get(w.ctx, b, "failed")
		require.NoError(w, err)
		texts := []string{string(page.Steps[0].Result), page.Steps[1].Note, page.Steps[2].Activity.LastError, status.Reason.Error}

		awaitProblems()
		stats, err := b.StatsContext(w.ctx)
		require.NoError(w, err)
		for _, p := range stats.JobProblems {
			if p.Reason == model.ProblemGroupBlocked {
				texts = append(texts, p.Job, p.Group, p.Detail)
			}
		}
		require.Equal(w, strings.Repeat(model.Withheld, 7), strings.Join(texts, ""))
	})
}

// After a lost session, a handler may ask before its consumer has been claimed again.
func TestAWorkerGetsItsInputWithoutAConsumerInItsSession(t *testing.T) {
	inWorld(t, outsider, func(w *world) {
		d, err := w.host.Get(w.ctx, "open.steps")
		require.NoError(w, err)
		result, err := flow.Result[string](w.ctx, w.dial(&w.seen), d, "done")
		require.NoError(w, err)
		require.Equal(w, mark("step-result"), result)
	})
}

// The jobs of a batch may add steps in queues that its submitter cannot use. Only a worker of the next jobs would get their results.
func TestABatchGoesOnAfterItsJobsHaveAddedSteps(t *testing.T) {
	submitter := caller{name: "submitter", may: func(a remote.Action, name string) bool { return a == remote.Publish && name == "open" }}
	for _, c := range []struct {
		caller caller
		want   error
	}{{submitter, nil}, {outsider, remote.ErrDenied}} {
		inWorld(t, c.caller, func(w *world) {
			job := flow.NewJob(bourse.Kind[int]{Name: "split", Queue: "open"}, 1)
			batch, err := flow.NewBatch(w.dial(&w.seen), flow.Flow{ID: "batch"})
			require.NoError(w, err)
			require.NoError(w, batch.Add(w.ctx, job))
			require.NoError(w, batch.Flush(w.ctx))
			require.NoError(w, w.host.WorkOne(w.ctx, "open", func(ctx context.Context, d *bourse.Delivery) error {
				return flow.Add(ctx, w.host, d, flow.NewStep("pay", bourse.Kind[int]{Name: "pay", Queue: "payroll"}, 1))
			}, bourse.WorkOptions{}))
			require.NoError(w, batch.Add(w.ctx, job))
			require.ErrorIs(w, batch.Close(w.ctx), c.want)
		})
	}
}
