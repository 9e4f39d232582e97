package availability

import (
	"cmp"
	"context"
	"errors"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apierror"
	"github.com/boursemq/bourse/internal/backend"
)

// connectionOf returns the connection of b to its server, or nil if the queues of b are in this process.
func connectionOf(b *bourse.Broker) backend.Connection {
	c, _ := backend.PartsOf(b).Backend.(backend.Connection)
	return c
}

// IsClosed reports whether b is closed. It never waits for a server, because a client is live until it is closed.
func IsClosed(b *bourse.Broker) bool {
	return !backend.HealthOf(b).Live && b.CheckContext(backend.LocalView(context.Background())) != nil
}

// Check returns an error if b is closed or has no connection. It does not block.
func Check(b *bourse.Broker) error {
	if IsClosed(b) {
		return apierror.New("closed", "the broker is closed")
	}
	return CheckConnection(b)
}

// NotConnected begins Health.WhyNotReady of a client without a connection. The rest names the addresses of its servers.
const NotConnected = "not connected to a server"

// CheckConnection returns an error if b is a client that has no connection now. It does not block.
func CheckConnection(b *bourse.Broker) error {
	c := connectionOf(b)
	if c == nil {
		return nil
	}
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	err := c.Await(ended, false)
	if errors.Is(err, backend.ErrDisconnected) {
		return apierror.New("disconnected", "the broker is unreachable: %s", cmp.Or(b.Health().WhyNotReady, NotConnected))
	}
	return err
}
