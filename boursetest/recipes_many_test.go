package boursetest_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/boursetest"
)

// Goal: the bulk mailer of docs/topics/batch-handlers.md does what its text says. Method: as in recipes_test.go.
func TestRecipeBulkMailer(t *testing.T) {
	type Mail struct{ To string }
	broker := boursetest.New(t)
	ctx, b, start := t.Context(), recipeBroker{broker}, broker.Clock.Now()
	var sizes []int
	sent, lastSent := map[string]int{}, map[string]time.Duration{}
	sendBulk := func(_ context.Context, jobs []bourse.Job[Mail]) (refused map[int]error, _ error) {
		sizes = append(sizes, len(jobs))
		if slices.ContainsFunc(jobs, func(j bourse.Job[Mail]) bool { return j.Args.To == "poison" }) {
			return nil, errors.New("malformed request")
		}
		refused = map[int]error{}
		for i, j := range jobs {
			if j.Args.To == "unknown" {
				refused[i] = errors.New("no such mailbox")
				continue
			}
			sent[j.GroupID]++
			lastSent[j.GroupID] = broker.Clock.Now().Sub(start)
		}
		return refused, nil
	}
	recipe(t, func() (err error) {
		mail := bourse.Kind[Mail]{Name: "mail", Queue: "mail"}
		queue := bourse.JobQueue("mail")
		queue.GroupConcurrency = bourse.NoLimit // a call may be full of one tenant's mails
		queue.GroupRate = bourse.Rate{Deliveries: 100, Per: time.Second}
		queue.GroupMaxMessages = 100_000
		if _, err := b.Reconcile(ctx, bourse.ReconcileOptions{}, queue); err != nil {
			return err
		}
		onMail := mail.HandleMany(bourse.Many{Size: 50, Wait: time.Second}, func(ctx context.Context, jobs []bourse.Job[Mail]) error {
			refused, err := sendBulk(ctx, jobs) // each job has its Mail in Args
			for i, reason := range refused {
				jobs[i].Fail(bourse.Reject(reason))
			}
			return err
		})
		err = b.Work(ctx, "mail", bourse.Mux(onMail), bourse.WorkOptions{Concurrency: 200, Timeout: time.Minute})
		return err
	})
	mail := bourse.Kind[Mail]{Name: "mail", Queue: "mail"}
	mails := make([]Mail, 110)
	recipe(t, func() (err error) {
		_, err = mail.With(bourse.Message{GroupID: "acme"}).SubmitBatch(ctx, b, mails)
		return err
	})
	_, err := mail.With(bourse.Message{GroupID: "small"}).SubmitBatch(ctx, b, []Mail{{"ann"}, {"unknown"}})
	require.NoError(t, err)
	broker.RunAll()
	require.Equal(t, []int{50, 50, 2}, sizes[:3], "both tenants have sent what their rate allows at once")
	require.Equal(t, map[string]int{"acme": 110, "small": 1}, sent)
	require.Equal(t, map[string]time.Duration{"acme": 100 * time.Millisecond, "small": 0}, lastSent)

	_, err = mail.With(bourse.Message{GroupID: "small"}).SubmitBatch(ctx, b, []Mail{{"bob"}, {"poison"}, {"eve"}})
	require.NoError(t, err)
	broker.RunAll()
	var dead []string
	for m, err := range b.Browse(ctx, bourse.ParkingQueue, bourse.BrowseOptions{}) {
		require.NoError(t, err)
		dead = append(dead, fmt.Sprintf("%s: %s", m.Body, m.Deaths[0].Note))
	}
	require.Equal(t, []string{`{"To":"unknown"}: no such mailbox`, `{"To":"poison"}: malformed request`}, dead)
	require.Equal(t, 3, sent["small"])
}
