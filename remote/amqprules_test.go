package remote_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/remote"
)

// With AMQPRules, Publish on a queue stands for the default exchange, which leads to every queue. So it must not reveal the jobs of any.
func TestAMQPRulesNeedBindForStatus(t *testing.T) {
	inBubble(t, func(s *testServer) {
		s.opts.AMQPRules = true
		s.opts.Authorize = func(a remote.Access) bool {
			return a.Action == remote.Connect || a.Action == remote.Publish || string(a.Action) == a.Client
		}
		s.start(bourse.Queue{Name: "q", Status: bourse.StatusMemory{Window: time.Hour}})
		id, err := s.b.Enqueue(ctx, "q", bourse.Message{ID: "job"})
		require.NoError(s, err)
		d, err := s.b.Get(ctx, "q")
		require.NoError(s, err)
		require.NoError(s, d.AckSync(ctx))

		for action, want := range map[remote.Action]error{remote.Publish: remote.ErrDenied, remote.Bind: nil, remote.Consume: nil} {
			c := s.client(string(action))
			_, err = c.Status(ctx, "q", id)
			require.ErrorIs(s, err, want, "Status with %s", action)
			_, err = c.Wait(ctx, "q", id)
			require.ErrorIs(s, err, want, "Wait with %s", action)
		}
	})
}
