package amqp

// Goal: a consumer ends with its permission, also if the program does not call Reauthorize. Method: pipes in a synctest bubble.

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

func TestAConsumerEndsWithItsPermission(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var revoked atomic.Bool
		login := func(context.Context, Credentials) (Access, error) {
			return Access{Read: func(string) bool { return !revoked.Load() }}, nil
		}
		l := newPipes()
		serveOn(t, brokertest.Open(t, bourse.Options{}, jobs), Options{AllowPlaintext: true, Login: login}, l)
		p := newPeer(t, l.dial()).open(hello{})
		p.consume(method{Queue: "jobs"})
		brokertest.Elapse(2 * slowTicks * monitorInterval)
		p.qos(1, false) // the connection is still open
		revoked.Store(true)
		p.dropped(connectionForced, "read access to queue 'jobs'")
	})
}
