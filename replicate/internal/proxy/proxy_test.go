package proxy

import (
	"context"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// Goal: a proxy gets the answer to each batch once and never sees an older state, whichever host it uses. Method: a client and two servers
// in virtual time, connected in memory. The test decides which host has applied which entries.

func TestTheLeaderProposesAndEventsComeBeforeAnswers(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.Equal("false false", f.client.Reachable(), f.client.Relay(batch(1)))
		f.step()
		leader, term := f.client.Leader()
		f.Equal("3 5 true", leader, term, f.client.LastStream() == testStream)
		f.Equal("true true", f.client.Reachable(), f.client.Relay(batch(1)))
		f.Equal("proposes 1", f.hosts[3].take())
		f.Equal("", f.hosts[2].take())
		f.commit(batch(1), 2, 3)
		f.Equal("events of node 3, batch 1 has code 1", f.log.take())
		f.commit(batch(3), 2, 3)
		f.Equal("gap in attempt 0", f.log.take())
	})
}

func TestTheNextHostHasTheAnswersThatWereLost(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.step()
		f.commit(batch(1), 2, 3)
		f.log.take()
		f.kill(3)
		f.Equal("feed closed", f.hosts[3].take())
		f.commit(batch(2), 2)
		f.commit(batch(3), 2)
		f.step()
		f.Equal("events of node 2, batch 2 has code 2, batch 3 has code 3", f.log.take())
	})
}

func TestAHostThatLagsSaysNothingUntilItHasCaughtUp(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.step()
		f.commit(batch(1), 3)
		f.kill(3)
		f.step()
		outcome := f.ask(f.Context(), "stats")
		testkit.Passes(testTiming.RTT)
		answer, _ := outcome()
		leader, _ := f.client.Leader()
		f.Equal("pending 0", answer, leader)

		f.commit(batch(1), 2)
		testkit.Passes(testTiming.RTT)
		answer, err := outcome()
		f.OK(err)
		leader, _ = f.client.Leader()
		f.Equal("stats at node 2 3", answer, leader)
	})
}

func TestTheOwnReplicaTakesOverOnlyWhenItHasCaughtUp(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.step()
		f.commit(batch(1), 3)
		f.log.take()
		takeOver := func() { f.log.add("replica takes over") }
		f.client.RequestTakeover()
		f.Equal("false true", f.client.Deactivate(0, takeOver), f.client.Active())
		f.Equal("", f.log.take())
		f.Equal("true false false", f.client.Deactivate(1, takeOver), f.client.Active(), f.client.TakeoverRequested())
		f.Equal("machine hosts, replica takes over", f.log.take())
		_, err := f.client.Ask(f.Context(), nil)
		f.Is(err, logapi.ErrMoved)
	})
}

func TestANodeThatIsNoHostIsAvoided(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.hosts[3].server = nil
		f.step() // node 3 ends the session at once
		outcome := f.ask(f.Context(), "stats")
		_, _, backoff := f.client.Step(testStream, time.Time{}, time.Now())
		f.Equal("true false", backoff > 0, f.client.Reachable())
		testkit.Passes(backoff)
		f.step()
		answer, err := outcome()
		f.OK(err)
		f.Equal("stats at node 2", answer)
	})
}

func TestAHostThatAnswersNoBatchIsLeft(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.step()
		waiting := time.Now()
		for _, want := range []string{"", "feed closed"} {
			testkit.Passes(testTiming.Request() * 2 / 3)
			f.client.Step(testStream, waiting, time.Now())
			f.Equal(want, f.hosts[3].take())
		}
		f.client.Relay(batch(1))
		f.Equal("proposes 1", f.hosts[2].take())
	})
}

func TestEntriesWaitDuringALeadershipTransfer(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.step()
		host := f.hosts[3]
		f.Equal("true false", host.server.Step(true), host.server.Step(true)) // it reports the election once
		f.client.Relay(batch(1))
		f.client.Relay(batch(2))
		f.Equal("", host.take())
		host.server.Step(false)
		f.Equal("proposes 1, proposes 2", host.take())
	})
}

func TestQueriesEndWithTheirContextAndWithTheLog(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.step()
		ctx, cancel := context.WithCancel(f.Context())
		outcome := f.ask(ctx, "block")
		cancel()
		_, err := outcome()
		f.Is(err, bourse.ErrNoQuorum)
		f.Is(err, context.Canceled)
		f.Equal("query cancelled", f.hosts[3].take())

		f.client.EndSession()
		outcome = f.ask(f.Context(), "stats")
		close(f.log.done)
		_, err = outcome()
		f.Is(err, bourse.ErrClosed)
	})
}

// Every replica would panic at an entry that it cannot decode, and only streams may come from a proxy.
func TestAHostProposesOnlyEntriesOfStreams(t *testing.T) {
	for _, entry := range [][]byte{[]byte("short"), raftentry.OpenEpoch(9), raftentry.Bare(raftentry.KindLayout)} {
		withFixture(t, func(f *fixture) {
			f.step()
			f.client.Relay(entry)
			f.Equal("feed closed", f.hosts[3].take()) // the tunnel has ended, and nothing was proposed
		})
	}
}

func TestTruncatedMessagesAreRefusedAndUnknownVerbsIgnored(t *testing.T) {
	withFixture(t, func(f *fixture) {
		end := f.hosts[2].pool.ServeTunnel(f.Context(), 1)
		f.OK(end.Receive([]byte{3, 0, 0, 0, 99, testGroup, 1}))
		for _, body := range [][]byte{{3, 0}, {4, 0, 0, 0, 99, testGroup, 1}, {1, 0, 0, 0, verbClose}} {
			f.Is(end.Receive(body), transport.ErrBadFrame)
		}
	})
}
