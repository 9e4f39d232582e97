package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/internal/test/testenv"
	serving "github.com/boursemq/bourse/remote"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// This file has the clients of the tests in earlyconfirm_test.go, and the tests in which a client changes its server.

// amqpPublisher returns a publish with delivery_mode 1 that waits for its confirm.
func (s *earlyStage) amqpPublisher(queue string) func() error {
	server, err := amqp.NewServer(s.b, amqp.Options{Login: amqp.Users(map[string]string{"u": "p"}), AllowPlaintext: true})
	s.ok(err)
	network, address := testkit.NetworkOf(s.t), freeAddress(s.t)
	port, err := network.Listen("tcp", address)
	s.ok(err)
	served := begin(func() error { return server.Serve(port) })
	conn, err := amqp091.DialConfig("amqp://u:p@"+address, amqp091.Config{
		Dial: func(_, address string) (net.Conn, error) { return network.Dial(s.ctx, address) },
	})
	s.ok(err)
	s.t.Cleanup(func() {
		s.ok(errors.Join(conn.Close(), server.Shutdown(context.Background())))
		<-served
	})
	channel, err := conn.Channel()
	s.ok(err)
	s.ok(channel.Confirm(false))
	return func() error {
		confirm, err := channel.PublishWithDeferredConfirm("", queue, false, false, amqp091.Publishing{DeliveryMode: amqp091.Transient})
		if err == nil && !confirm.Wait() {
			err = errors.New("the publish is nacked")
		}
		return err
	}
}

// moveClient publishes through the subject, whose groups are slow, and then through another node. leave must end the first session.
func (s *earlyStage) moveClient(leave func(*serving.Server, net.Conn), slowFor time.Duration) {
	s.t.Helper()
	network, first, second := testkit.NetworkOf(s.t), freeAddress(s.t), serveAt(s.t, s.peers[0].broker)
	server, err := serving.NewServer(s.b, serving.ServerOptions{Secret: remotetest.Secret})
	s.ok(err)
	port, err := network.Listen("tcp", first)
	s.ok(err)
	served := begin(func() error { return server.Serve(port) })
	conn, err := network.Dial(s.ctx, first)
	s.ok(err)
	var dials atomic.Int64
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		if dials.Add(1) == 1 {
			return conn, nil
		}
		return network.Dial(ctx, second)
	}
	client, err := serving.Dial(s.ctx, first, serving.Options{Token: remotetest.Token(s.t, "test"), Dialer: dial})
	s.ok(err)
	time.AfterFunc(slowFor, s.refuse(s.subject, func(group uint64) bool { return group != 1 }))
	s.ok(client.Publish(s.ctx, transient("own", 0)))
	leave(server, conn)
	s.ok(client.Publish(s.ctx, bourse.Message{RoutingKey: "own", Body: []byte("1")}))
	s.ok(errors.Join(client.Close(), server.Shutdown(s.ctx), <-served))
}

func TestAClientThatIsSentAwayOvertakesNoEarlyMessage(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newEarlyStage(t)
		s.declare(bourse.Queue{Name: "own"})
		s.moveClient(func(server *serving.Server, _ net.Conn) { s.ok(server.Shutdown(s.ctx)) }, 2*moment)
		s.requireNumbers(s.b, "own", 2)
	})
}

// Nothing can keep the order here. The later message is either new, or is sent again because the first server has not confirmed it.
func TestAClientThatLosesItsConnectionLosesNoEarlyMessage(t *testing.T) {
	for _, resent := range []bool{false, true} {
		simulateCase(t, fmt.Sprint("resent ", resent), func(t *testing.T) {
			s := newEarlyStage(t)
			s.declare(bourse.Queue{Name: "own"})
			s.moveClient(func(_ *serving.Server, conn net.Conn) {
				if resent {
					time.AfterFunc(moment, func() { _ = conn.Close() })
				} else {
					s.ok(conn.Close())
					passes(moment)
				}
			}, 3*time.Second)
			stats, err := s.b.CurrentStats(s.ctx, "own")
			s.ok(err)
			require.Equal(t, 2, stats.Ready)
		})
	}
}

// The client moves to the leader of its queue after two intervals of 10 to 15 seconds, unless its messages are still under way.
func TestAClientThatFollowsTheLeaderOvertakesNoEarlyMessage(t *testing.T) {
	testenv.NotQuick(t)
	simulate(t, func(t *testing.T) {
		s := newEarlyStage(t)
		s.leadElsewhere()
		addresses := []string{serveAt(t, s.b), serveAt(t, s.peers[0].broker), serveAt(t, s.peers[1].broker)}
		var connected atomic.Bool
		dial := func(ctx context.Context, _, address string) (net.Conn, error) {
			if !connected.Load() && address != addresses[0] {
				return nil, errors.New("not yet")
			}
			return testkit.NetworkOf(t).Dial(ctx, address)
		}
		client, err := serving.Dial(s.ctx, strings.Join(addresses, ","), serving.Options{Token: remotetest.Token(t, "test"), Dialer: dial})
		s.ok(err)
		defer func() { s.ok(client.Close()) }()
		connected.Store(true)
		for _, peer := range s.peers {
			testkit.NetworkOf(t).Delay(ipOf(s.subject.cfg), ipOf(peer.cfg), moment)
		}
		count := 0
		for ; inspect.Activity(t, s.b).Confirmed == uint64(count); count++ {
			s.ok(client.Publish(s.ctx, transient("q", count)))
			passes(defaultRTT)
		}
		passes(time.Second)
		s.requireNumbers(s.b, "q", count)
	})
}

// The client behind a relaying server does not learn when that server changes its node, so it cannot keep its floor.
func TestARelayedClientGetsNoEarlyConfirm(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newEarlyStage(t)
		s.declare(bourse.Queue{Name: "own"})
		direct := clientOf(t, serveAt(t, s.b))
		relayed := clientOf(t, serveAt(t, direct))
		accept := s.refuse(s.subject, func(group uint64) bool { return group != 1 })
		s.ok(direct.Publish(s.ctx, transient("own", 0)))
		confirm := relayed.PublishAsync(s.ctx, transient("own", 1))
		passes(moment)
		select {
		case <-confirm.Done():
			t.Errorf("the publish has ended before it was stored: %v", confirm.Err())
		default:
		}
		accept()
		s.ok(confirm.Wait(s.ctx))
		s.ok(relayed.Publish(s.ctx, bourse.Message{RoutingKey: "gone", Transient: true})) // a reply is still dropped
	})
}
