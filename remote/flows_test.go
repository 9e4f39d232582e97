package remote_test

// Goal: a client's calls that block at the memory limit do not hold up its calls that free memory.

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/remotetest"
)

func TestBlockedStartsHoldUpNoOtherCall(t *testing.T) {
	step := func(name string) flow.Step {
		return flow.NewStep(name, bourse.Kind[int]{Name: "number", Queue: "q"}, 1)
	}
	for _, c := range []struct{ starts, bodyBytes int }{{300, 0}, {12, 3 << 20}} { // more than a client may have unanswered
		t.Run(fmt.Sprintf("%d of %d bytes", c.starts, c.bodyBytes), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx := t.Context()
				far := brokertest.Open(t, bourse.Options{MemoryLimit: 8 << 20}, bourse.Queue{Name: "q", AckDeadline: time.Hour},
					bourse.Queue{Name: "ballast"})
				client, err := remotetest.Through(far, bourse.Options{})
				require.NoError(t, err)
				defer func() { require.NoError(t, client.Close()) }()
				_, err = flow.Start(ctx, client, flow.Flow{ID: "f", Steps: []flow.Step{step("a"), step("b")}})
				require.NoError(t, err)
				brief, cancel := context.WithTimeout(ctx, time.Second)
				defer cancel()
				ballast := slices.Repeat([]bourse.Message{{RoutingKey: "ballast", Body: make([]byte, 256<<10)}}, 40)
				require.ErrorIs(t, far.PublishBatch(brief, ballast), bourse.ErrMemoryFull)

				working, stop := context.WithCancel(ctx)
				defer stop()
				started := make(chan error, c.starts)
				job := flow.NewStep("only", bourse.Kind[[]byte]{Name: "raw", Queue: "q", Codec: rawCodec{}}, make([]byte, c.bodyBytes))
				for range c.starts {
					go func() { // ends when there is memory, or with the test
						_, err := flow.Start(working, client, flow.Flow{Steps: []flow.Step{job}})
						started <- err
					}()
				}
				synctest.Wait()
				require.Empty(t, started)

				soon, cancel := context.WithTimeout(ctx, time.Minute)
				defer cancel()
				d, err := client.Get(soon, "q")
				require.NoError(t, err)
				require.NoError(t, d.SaveProgress(soon, bourse.Progress{Done: 1}))
				require.NoError(t, flow.Add(soon, client, d, step("added")))
				require.NoError(t, d.AckSync(soon))
				require.NoError(t, client.WorkOne(soon, "q", func(_ context.Context, d *bourse.Delivery) error {
					require.NoError(t, d.AckAndPublish(soon, bourse.Message{RoutingKey: "q"}))
					return nil
				}, bourse.WorkOptions{}))
				require.NoError(t, flow.Cancel(soon, client, "f"))
				require.Empty(t, started)
				_, err = client.Purge(soon, "ballast")
				require.NoError(t, err)

				_, err = client.StartWork(working, "q", func(ctx context.Context, d *bourse.Delivery) error {
					return d.AckSync(ctx)
				}, bourse.WorkOptions{Concurrency: 8})
				require.NoError(t, err)
				for range c.starts {
					require.NoError(t, <-started)
				}
			})
		})
	}
}

type rawCodec struct{}

func (rawCodec) Encode(v []byte) ([]byte, error)    { return v, nil }
func (rawCodec) Decode(body []byte) ([]byte, error) { return slices.Clone(body), nil }
