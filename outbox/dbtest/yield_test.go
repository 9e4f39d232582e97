package dbtest_test

// Goal: the lease ends up with an instance that can relay, and rows that none relays are a problem.

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/outbox"
	"github.com/boursemq/bourse/remote"
)

// withPermission returns an instance whose client may connect, and has one permission on the queue q.
func (in *instance) withPermission(action remote.Action) *instance {
	return in.with(clientWith(in.t, in.b, func(a remote.Access) bool {
		return a.Action == remote.Connect || a.Action == action && a.Queue == "q"
	}), outbox.Options{})
}

// longestWait commits a job for q ten times a second, and returns the longest time that one has taken to arrive.
func (in *instance) longestWait(during time.Duration) (longest time.Duration) {
	for end := time.Now().Add(during); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		in.commit(job("q", "", ""))
		began := time.Now()
		in.next("q")
		longest = max(longest, time.Since(began))
	}
	return longest
}

func TestARelayThatIsDeniedHandsOver(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		consumer, web := in.withPermission(remote.Consume), in.withPermission(remote.Publish)
		consumer.lead()
		web.run()
		ms, want := numbered(3, "q", "g")
		web.commit(ms...)
		require.Equal(t, want, in.take("q", 3))
		in.settled(0)
		require.True(t, web.stats().Active)
		require.Equal(t, 3, in.enqueued("q"))
		require.Equal(t, 1, consumer.log.count("lets the others try"), consumer.log)
	})
}

func TestARowThatNobodyMayPublishDelaysTheOthersLittle(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, in *instance) {
		web := in.withPermission(remote.Publish)
		web.lead()
		for range 3 {
			in.withPermission(remote.Consume).run()
		}
		web.relayed(job("q", "", ""))
		in.next("q")
		web.commit(job("forbidden", "", ""))
		require.Less(t, in.longestWait(3*time.Second), 2*time.Second, "each consumer has its try")
		releases := in.tap.counter("holder = ''")
		time.Sleep(55 * time.Second)
		require.Zero(t, releases.Load(), "a relay that moves other rows yields once a minute")
		require.Less(t, in.longestWait(5*time.Second), time.Second, "at the second hand-over the consumers stand back")
		require.Equal(t, 1, web.stats().Held)
	})
}

func TestARelayHandsOverARowOfALaterRelease(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, in *instance) {
		in.commit(job("q", "", ""))
		in.exec("UPDATE bourse_outbox SET message = ?", []byte{2, 0})
		in.run()
		in.until("it yields", func() bool { return in.log.count("lets the others try") == 1 })
	})
}

func TestARelayWhoseStatementsFailHandsOver(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, in *instance) {
		in.tap.on(readsNew, func() error { return errPlanned })
		in.lead()
		other := in.withOwnPool(1, outbox.Options{})
		other.run()
		other.commit(job("q", "", ""))
		time.Sleep(2 * outbox.DefaultLease)
		require.Equal(t, 1, in.enqueued("q"))
		require.True(t, other.stats().Active)
	})
}

func TestRunWaitsForAMigration(t *testing.T) {
	onEach(t, func(t *testing.T, in *instance) {
		in = in.with(in.b, outbox.Options{Table: "later", WaitForTables: true})
		stop := in.run()
		in.until("it is logged", func() bool { return in.log.count(`there is no table \"later\"`) == 1 })
		for statement := range strings.SplitSeq(strings.TrimSuffix(in.box.Schema(), ";\n"), ";\n") {
			in.exec(statement)
		}
		in.relayed(job("q", "", ""))
		require.Equal(t, 1, in.enqueued("q"))
		require.NoError(t, stop())
	})
}

func stalls(t *testing.T, b *bourse.Broker) (found []bourse.JobProblem) {
	for _, p := range inspect.Stats(t, b).JobProblems {
		if p.Reason == "outbox_stalled" {
			found = append(found, p)
		}
	}
	return found
}

func TestRowsWithoutARelayAreAProblem(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, in *instance) {
		web := in.withPermission(remote.Publish)
		statements := in.tap.counter(anything)
		time.Sleep(time.Minute)
		statements.Store(0)
		time.Sleep(time.Hour)
		require.Zero(t, statements.Load(), "an idle Box")

		web.commit(job("q", "", ""), job("q", "", ""))
		time.Sleep(time.Minute + 2*time.Second)
		require.Len(t, stalls(t, web.b), 1)
		listed := stalls(t, in.b)
		require.Len(t, listed, 1, "at the server")
		require.Equal(t, "q", listed[0].Queue)
		require.Equal(t, 2, listed[0].Count)
		require.Contains(t, listed[0].Detail, "calls Box.Run")
		require.Equal(t, 1, web.log.count("are not relayed"))

		web.run()
		time.Sleep(32 * time.Second)
		require.Empty(t, stalls(t, in.b))
	})
}

func TestAHeldRowIsAProblemAndABacklogThatMovesIsNone(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, in *instance) {
		in = in.with(in.b, outbox.Options{Poll: time.Minute, Lease: time.Minute})
		in.declare(bourse.Queue{Name: "full", MaxMessages: 1})
		ms, _ := numbered(10, "full", "")
		in.commit(ms...)
		in.run()
		for range 4 {
			time.Sleep(20 * time.Second)
			require.Empty(t, stalls(t, in.b))
			in.next("full")
		}
		time.Sleep(time.Minute + time.Second)
		require.Contains(t, stalls(t, in.b)[0].Detail, "full")
	})
}
