package remote_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/remote"
)

// Each way to write a message needs the client's own name as its AMQP user-id, or the permission Impersonate.
func TestUserIDIsChecked(t *testing.T) {
	for name, write := range map[string]func(s *testServer, c *bourse.Broker, m bourse.Message) error{
		"publish": func(_ *testServer, c *bourse.Broker, m bourse.Message) error { return c.Publish(ctx, m) },
		"transaction": func(_ *testServer, c *bourse.Broker, m bourse.Message) error {
			return c.PublishAtomic(ctx, []bourse.Message{{RoutingKey: "q"}, m})
		},
		"ack and publish": func(s *testServer, c *bourse.Broker, m bourse.Message) error {
			require.NoError(s, s.b.Publish(ctx, bourse.Message{RoutingKey: "q"}))
			d, err := c.Get(ctx, "q")
			require.NoError(s, err)
			return d.AckAndPublish(ctx, m)
		},
		"schedule": func(_ *testServer, c *bourse.Broker, m bourse.Message) error {
			_, err := c.Reconcile(ctx, bourse.ReconcileOptions{}, bourse.Schedule{Name: "s", Every: time.Hour, Message: m})
			return err
		},
		"flow": func(_ *testServer, c *bourse.Broker, m bourse.Message) error {
			kind := bourse.Kind[int]{Name: "job", Queue: "q", Defaults: bourse.Message{Properties: m.Properties}}
			_, err := flow.Start(ctx, c, flow.Flow{Steps: []flow.Step{flow.NewStep("a", kind, 1)}})
			return err
		},
		"edit": func(s *testServer, c *bourse.Broker, m bourse.Message) error {
			id, err := s.b.Enqueue(ctx, "q", m)
			found, missing := inspect.Find(ctx, s.b, "q", id)
			require.NoError(s, errors.Join(err, missing))
			return c.Edit(ctx, found.Locator, func(m *bourse.Message) error {
				m.Body = []byte("never said")
				return nil
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(s *testServer) {
				s.opts.Authorize = func(a remote.Access) bool { return a.Action != remote.Impersonate || a.Client == "relay" }
				s.start(bourse.Queue{Name: "q"})
				as := func(user string) bourse.Message {
					m, err := amqp.WithProperties(bourse.Message{RoutingKey: "q"}, amqp.Properties{UserID: user, AppID: "app"})
					require.NoError(s, err)
					return m
				}
				ann := s.client("ann")
				err := write(s, ann, as("bob"))
				require.ErrorIs(s, err, remote.ErrDenied)
				require.ErrorContains(s, err, `user-id "bob"`)
				require.NoError(s, write(s, ann, as("ann")))
				require.NoError(s, write(s, ann, as("")))
				require.NoError(s, write(s, s.client("relay"), as("bob")))
			})
		})
	}
}
