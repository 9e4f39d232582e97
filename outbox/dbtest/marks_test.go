package dbtest_test

// Goal: with Offsite and without Wait, the loss of the broker's disk loses no committed job, and nothing waits for the bucket. Method: a
// simulated bucket that fails, and a restore of what it had then.

import (
	"context"
	"net"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/buckettest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/outbox"
)

// backedUp is an instance whose broker has a bucket. If it is a client, it follows its server to each new broker.
type backedUp struct {
	*instance
	server *bourse.Broker
	dir    string
	bucket *buckettest.Bucket
	pipes  atomic.Pointer[remotetest.Pipes]
	client *bourse.Broker // nil: the broker is embedded
}

func withBucket(t *testing.T, on func(*testing.T, func(*testing.T, *instance)), f func(t *testing.T, in *backedUp)) {
	for _, broker := range []string{"embedded", "remote"} {
		t.Run(broker, func(t *testing.T) {
			on(t, func(t *testing.T, plain *instance) {
				in := &backedUp{instance: plain, dir: t.TempDir(), bucket: buckettest.New()}
				in.openServer()
				unique := bourse.Queue{Name: "unique", Dedup: untilStarted}
				require.NoError(t, in.server.Declare(t.Context(), bourse.Queue{Name: "q"}, unique))
				in.awaitUpload()
				in.outage()
				if broker == "remote" {
					in.client = dial(t, func(ctx context.Context, network, address string) (net.Conn, error) {
						return in.pipes.Load().Dial(ctx, network, address)
					})
					in.instance = in.with(in.client, outbox.Options{})
				} else {
					in.instance = in.with(in.server, outbox.Options{})
				}
				f(t, in)
			})
		})
	}
}

func (in *backedUp) openServer() {
	in.server = openBroker(in.t, bourse.Options{Dir: in.dir, Preallocate: 1 << 20, Offsite: bourse.Offsite{Bucket: in.bucket}})
	pipes := remotetest.NewPipes()
	serve(in.t, in.server, pipes, nil)
	in.pipes.Store(pipes)
}

func (in *backedUp) outage() {
	in.bucket.SetRule(buckettest.Always(buckettest.Fate{Fault: buckettest.Fails}))
}

func (in *backedUp) awaitUpload() {
	in.idle(2 * time.Second)
	in.until("all is uploaded", func() bool { return inspect.Stats(in.t, in.server).Offsite.Lag == 0 })
}

// restart opens the directory again. A client's relay goes on meanwhile.
func (in *backedUp) restart(meanwhile func()) {
	_ = in.server.Close() // it fails if the bucket is down
	meanwhile()
	in.openServer()
	if in.client == nil {
		in.instance = in.with(in.server, outbox.Options{})
		in.run()
	}
}

// loseDisk replaces the broker by a restore of what the bucket has now.
func (in *backedUp) loseDisk() {
	left := in.bucket.Copy()
	in.bucket.SetRule(nil) // or Close would wait
	in.restart(func() {
		in.bucket = left
		in.dir = in.t.TempDir()
		require.NoError(in.t, bourse.RestoreBucket(in.t.Context(), in.dir, left, time.Time{}))
	})
	in.until("the client knows", func() bool { return in.client == nil || in.client.Health().BrokerChanged != "" })
}

func (in *instance) rowsLeft() int { return len(in.column("SELECT seq FROM bourse_outbox")) }

func (in *instance) awaitNoRows() {
	in.until("all rows are deleted", func() bool { return in.rowsLeft() == 0 })
}

func (in *instance) flush() { require.NoError(in.t, in.box.Flush(in.t.Context())) }

func TestRowsStayUntilTheUploadAndNothingWaitsForIt(t *testing.T) {
	withBucket(t, onEach, func(t *testing.T, in *backedUp) {
		in.run()
		ms, want := numbered(4, "q", "g")
		ms[0].ID = "own"
		for _, m := range ms {
			in.commit(m)
			in.flush()
		}
		require.Equal(t, want, in.take("q", 4))
		require.Equal(t, outbox.Stats{Active: true}, in.stats())
		for _, id := range []string{"own", "generated"} {
			_, err := in.box.Wait(t.Context(), "no such queue", id)
			require.ErrorIs(t, err, bourse.ErrNotFound)
		}
		if !in.data.HasServer() {
			time.Sleep(2 * time.Minute)
			require.Empty(t, stalls(t, in.b))
		}
		in.idle(20 * time.Second)
		require.Equal(t, 4, in.rowsLeft())
		in.bucket.SetRule(nil)
		in.awaitNoRows()
		require.Equal(t, 4, in.enqueued("q"))
		require.Zero(t, in.log.count("WARN")+in.log.count("relayed again"), in.log)
	})
}

func TestARestoredBrokerGetsTheMarkedRowsAgain(t *testing.T) {
	withBucket(t, onEach, func(t *testing.T, in *backedUp) {
		in.run()
		ms, want := numbered(6, "q", "g")
		in.relayed(ms[:2]...) // the bucket has not seen this outbox yet
		in.loseDisk()
		in.flush()
		require.Equal(t, 2, brokertest.Stats(t, in.b, "q").Ready)

		// The bucket gets two more jobs, but their rows stay.
		in.tap.on(deletes, func() error { return errPlanned })
		in.relayed(ms[2:4]...)
		in.awaitUpload()
		in.outage()
		in.relayed(ms[4])
		changed := in.b.Health().BrokerChanged
		in.loseDisk()
		in.until("the client knows", func() bool { return in.client == nil || in.b.Health().BrokerChanged != changed })
		in.tap.off()
		in.commit(ms[5])
		in.flush()
		require.Equal(t, want, in.take("q", 6))
		in.awaitNoRows()
		require.Empty(t, brokertest.Drain(t, in.b, "q"))
	})
}

func TestARestartRelaysNoMarkedRowAgain(t *testing.T) {
	withBucket(t, inVirtualTime, func(t *testing.T, in *backedUp) {
		in.run()
		in.relayed(job("q", "", ""))
		in.changeStamps()
		in.restart(func() { in.bucket.SetRule(nil) })
		in.awaitNoRows()
		require.Equal(t, 1, in.enqueued("q"))
	})
}

// The copy has the same run as the mark, but ends before it.
func TestAnEarlierCopyOfTheDirectoryGetsTheMarkedRowsAgain(t *testing.T) {
	withBucket(t, inVirtualTime, func(t *testing.T, in *backedUp) {
		in.run()
		earlier := t.TempDir()
		require.NoError(t, os.CopyFS(earlier, os.DirFS(in.dir)))
		in.relayed(job("q", "", "a"))
		in.restart(func() {
			in.dir = earlier
			in.bucket.SetRule(nil)
		})
		in.awaitNoRows()
		require.Equal(t, []string{"a"}, brokertest.Drain(t, in.b, "q"))
	})
}

// A new prefix, like a long outage, needs a full copy. The uploads go on meanwhile, but a restore cannot use them yet.
func TestRowsStayWhileTheBucketLacksAFullCopy(t *testing.T) {
	withBucket(t, inVirtualTime, func(t *testing.T, in *backedUp) {
		in.bucket.SetRule(nil)
		in.run()
		var links atomic.Int64
		in.restart(func() {
			in.bucket = buckettest.New()
			in.bucket.SetRule(func(r buckettest.Request) (fate buckettest.Fate) {
				if r.Is(buckettest.Create, "base/") {
					fate.Fault = buckettest.Fails
				} else if r.Is(buckettest.Create, "log/") {
					links.Add(1)
				}
				return fate
			})
		})
		time.Sleep(10 * time.Second)
		before := links.Load()
		in.relayed(job("q", "", ""))
		time.Sleep(10 * time.Second)
		require.Greater(t, links.Load(), before)
		require.Equal(t, 1, in.rowsLeft())
		in.bucket.SetRule(nil)
		in.awaitNoRows()
	})
}

// Job 1 is back in the restored queue, which now drops the row that it had stored.
func TestAUniqueJobThatWasLostGetsItsRun(t *testing.T) {
	withBucket(t, onEach, func(t *testing.T, in *backedUp) {
		in.bucket.SetRule(nil)
		in.run()
		in.relayed(runOf("1"))
		in.awaitNoRows()
		in.outage()
		require.Equal(t, []string{"1"}, in.runs())
		in.relayed(runOf("2"))
		in.loseDisk()
		in.flush()
		require.Len(t, in.runs(), 1)
	})
}

func TestAJobWhosePositionIsUnknownIsRelayedAgain(t *testing.T) {
	withBucket(t, onEach, func(t *testing.T, in *backedUp) {
		in.run()
		in.relayed(job("q", "", ""))
		in.exec("UPDATE bourse_outbox SET place = seq") // as a relay of a4fbc666 does if it cannot publish the row
		in.until("it is relayed again", func() bool { return in.log.count("relayed again") == 1 })
		in.bucket.SetRule(nil)
		in.awaitNoRows()
		require.Equal(t, 1, in.enqueued("q"))
	})
}

// These are the conditions by which a relay of a4fbc666 finds new rows, and the hold that it gives a later row of their group.
func TestAMarkedRowIsNewToAnOlderRelay(t *testing.T) {
	withBucket(t, onEach, func(t *testing.T, in *backedUp) {
		in.run()
		in.relayed(job("q", "g", ""))
		in.relayed(job("q", "g", ""))
		require.Equal(t, []string{"1", "2"}, in.column("SELECT seq FROM bourse_outbox WHERE hold <= 0 ORDER BY hold, place, seq"))
	})
}
