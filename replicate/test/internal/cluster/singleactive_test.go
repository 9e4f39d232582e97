package cluster

import (
	"context"
	"testing"

	"github.com/boursemq/bourse"
)

// The leader of a queue with a single active consumer is lost. The next consumer, at the new leader, gets the messages that the old
// consumer held. Its epoch is higher, since all replicas count epochs alike.
func TestEpochsRiseOverLeaders(t *testing.T) { simulate(t, testEpochsRiseOverLeaders) }

func testEpochsRiseOverLeaders(t *testing.T) {
	b := startBrokers(t)
	ctx, cancel := context.WithTimeout(context.Background(), hangTimeout)
	defer cancel()
	check := func(what string, err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("%s: %v", what, err)
		}
	}
	check("declare", b.leads(func(_ int, broker *bourse.Broker) error {
		return broker.Declare(ctx, bourse.Queue{Name: "q", SingleActiveConsumer: true})
	}))
	check("publish", b.leads(func(_ int, broker *bourse.Broker) error {
		return broker.Publish(ctx, bourse.Message{RoutingKey: "q", ID: "m", Mandatory: true})
	}))
	last := uint64(0)
	for range 2 { // leaders
		leader := -1
		check("consume", b.leads(func(i int, broker *bourse.Broker) error {
			for range 3 { // consumers
				s, err := broker.Subscribe(ctx, "q", bourse.SubscribeOptions{Prefetch: 1})
				if err != nil {
					return err
				}
				d, err := s.Next(ctx)
				if err != nil {
					return err
				}
				epoch, active := s.Active()
				if !active || d.ID != "m" || d.Epoch() != epoch || epoch <= last {
					t.Fatalf("message %q with epoch %x, active %v with epoch %x, after %x", d.ID, d.Epoch(), active, epoch, last)
				}
				leader = i
				last = epoch
				if err := s.Close(); err != nil {
					return err
				}
			}
			return nil
		}))
		b.close(t, leader)
	}
}
