package jobtest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
)

// secret begins all content of the job of FinishSecret. It has no repetition, so compression leaves its first occurrence as it is.
const secret = "Zq7xK2vW9pLm4TnY"

// SecretQueue has the job of FinishSecret, and SecretID is its ID.
const (
	SecretQueue = "personal"
	SecretID    = "to-erase"
)

const (
	secretDeadQueue = "personal.dead"
	neighbours      = 20
)

// Secrets returns the kinds of content of the job of FinishSecret that b has.
func Secrets(b []byte) (kinds []string) {
	for _, rest := range bytes.Split(b, []byte(secret))[1:] {
		kinds = append(kinds, fmt.Sprintf("%q", rest[:min(len(rest), 8)]))
	}
	return kinds
}

func neighbour(i int) bourse.Message {
	const delay = 1000 * time.Hour
	return bourse.Message{RoutingKey: SecretQueue, ID: fmt.Sprint("neighbour", i), Body: fmt.Append(nil, "body", i), Delay: delay}
}

// FinishSecret leaves a finished job in a history. The job is published in one transaction with others that stay, fails, dies, is
// replayed, and has all kinds of content, both short and long. Its ack publishes another job that stays.
func FinishSecret(t *testing.T, b *bourse.Broker) {
	ctx := t.Context()
	history := bourse.History{Window: 1000 * time.Hour}
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: secretDeadQueue, History: history},
		bourse.Queue{Name: SecretQueue, History: history, DeadLetter: bourse.DeadLetter{RoutingKey: secretDeadQueue}}))
	long := func(kind string) string { return secret + kind + strings.Repeat(" ", 3000) }
	var batch []bourse.Message
	for i := range neighbours - 1 {
		batch = append(batch, neighbour(i))
		if i == neighbours/2 {
			batch = append(batch, bourse.Message{
				RoutingKey: SecretQueue, ID: SecretID, Body: []byte(`{"A":"` + long("body") + `"}`),
				Headers: map[string]any{"h": secret + "header"},
			})
		}
	}
	require.NoError(t, b.PublishAtomic(ctx, batch))

	attempt := func(queue string, h bourse.Handler) {
		require.NoError(t, b.WorkOne(ctx, queue, h, bourse.WorkOptions{}))
	}
	attempt(SecretQueue, func(ctx context.Context, d *bourse.Delivery) error {
		require.NoError(t, d.SaveProgress(ctx, bourse.Progress{Checkpoint: []byte(long("progress"))}))
		require.NoError(t, d.SaveProgress(ctx, bourse.Progress{Checkpoint: []byte(secret + "cursor")}))
		return bourse.Reject(errors.New(long("error")))
	})
	for replayed := 0; replayed == 0; time.Sleep(10 * time.Millisecond) { // The callers are in a bubble.
		report, err := b.Replay(ctx, secretDeadQueue, bourse.ReplayOptions{})
		require.NoError(t, err)
		replayed = report.Moved
	}
	attempt(SecretQueue, func(ctx context.Context, d *bourse.Delivery) error {
		err := durableHandler(func(ctx context.Context, r *durable.Run) error {
			for i, value := range []string{secret + "step", long("journal")} {
				if _, err := durable.Step(ctx, r, fmt.Sprint(i), func(context.Context) (string, error) { return value, nil }); err != nil {
					return err
				}
			}
			return nil
		})(ctx, d)
		require.NoError(t, err)
		require.NoError(t, d.SetResult([]byte(long("result"))))
		return d.AckAndPublish(ctx, neighbour(neighbours-1))
	})
	for {
		if j, err := b.Job(ctx, SecretQueue, SecretID); err == nil && j.State == bourse.JobDone {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// HasNeighbours requires that b has the other jobs of FinishSecret.
func HasNeighbours(t *testing.T, b *bourse.Broker) {
	t.Helper()
	i := 0
	for m, err := range b.Browse(t.Context(), SecretQueue, bourse.BrowseOptions{}) {
		require.NoError(t, err)
		require.Equal(t, []any{neighbour(i).ID, neighbour(i).Body}, []any{m.ID, m.Body})
		i++
	}
	require.Equal(t, neighbours, i)
}
