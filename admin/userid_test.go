package admin_test

import (
	"encoding/base64"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin"
	"github.com/boursemq/bourse/amqp"
)

// AMQP consumers trust the property user-id, and the handler does not know who calls it.
func TestUserIDNeedsImpersonate(t *testing.T) {
	for _, line := range []string{
		`POST /publish {"routing_key": "q", "properties_base64": %q}`,
		`POST /queues/q/messages {"properties_base64": %q}`,
		`PUT /schedules/s {"every_ms": 60000, "message": {"routing_key": "q", "properties_base64": %q}}`,
	} {
		with := func(p amqp.Properties) string {
			m, err := amqp.WithProperties(bourse.Message{}, p)
			require.NoError(t, err)
			return fmt.Sprintf(line, base64.StdEncoding.EncodeToString(m.Properties))
		}
		f := newFixture(t, bourse.Queue{Name: "q"})
		require.Contains(t, f.fails("denied", "", with(amqp.Properties{UserID: "bob"})).text("error.message"), "Options.Impersonate")
		require.Zero(t, f.stats("q").Ready)
		f.h = admin.Handler(f.b, admin.Options{BehindLogin: true, Impersonate: true})
		f.ok(with(amqp.Properties{UserID: "bob"}))
		newFixture(t, bourse.Queue{Name: "q"}).ok(with(amqp.Properties{AppID: "bob"}))
	}
}
