// Package amqptest starts an AMQP server for a test, in place of a RabbitMQ container.
//
//	func TestOrders(t *testing.T) {
//		conn, err := amqp091.Dial(amqptest.URL(t, nil))
//		...
//	}
package amqptest

import (
	"context"
	"crypto/rand"
	"log/slog"
	"net"
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp"
)

// URL serves b on a free loopback port until the test ends, and returns a URL with a random password, such as
// amqp://test:PASSWORD@127.0.0.1:40123/%2F. If b is nil, it serves a new in-memory broker. Warnings are logged to t.
func URL(t testing.TB, b *bourse.Broker) string {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("amqptest: %v", err)
		}
	}
	logger := slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	if b == nil {
		var err error
		b, err = bourse.NewBroker(context.Background(), bourse.Options{InMemory: true, Logger: logger})
		check(err)
		t.Cleanup(func() { check(b.Close()) })
	}
	password := rand.Text()
	server, err := amqp.NewServer(b, amqp.Options{Login: amqp.Users(map[string]string{"test": password}), Logger: logger})
	check(err)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	check(err)
	served := make(chan error, 1)
	go func() { served <- server.Serve(l) }() // ends with Shutdown; the cleanup waits
	t.Cleanup(func() {
		_ = server.Shutdown(t.Context()) // the test's context has ended, so open connections are closed at once
		check(<-served)
	})
	return "amqp://test:" + password + "@" + l.Addr().String() + "/%2F"
}
