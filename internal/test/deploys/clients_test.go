package deploys

// Goal: every kind of consumer and client gets through a handover, and none ends its process while the successor serves. Method: the same
// world, with brokers that no supervisor knows.

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/buckettest"
	"github.com/boursemq/bourse/storage"
)

// shareAlone returns the owner of a directory, and a process that has joined it.
func (w *world) shareAlone() (owner, joined *bourse.Broker) {
	w.disturb(time.Hour)
	in := w.newInstance(&replica{name: "shared", ctx: w.ctx}, 1, new(storage.MemFS))
	opts := in.options(w.t.TempDir())
	var both [2]*bourse.Broker
	for i := range both {
		b, err := in.share(opts)
		require.NoError(w.t, err)
		w.running.Go(func() {
			<-w.ctx.Done()
			_ = b.Close()
		})
		both[i] = b
	}
	require.NoError(w.t, both[0].Declare(w.ctx, bourse.JobQueue(queue)))
	return both[0], both[1]
}

func (w *world) awaitReady(r *replica, limit time.Duration) {
	w.must(limit, r.name+" is ready", func() bool { return w.current(r).isReady() })
}

func TestAWorkGetsItsOwnGrace(t *testing.T) {
	for name, opts := range map[string]bourse.WorkOptions{"default": {}, "prefetch": {Prefetch: 8}, "auto": {AutoPrefetch: true}} {
		for process, where := range []string{"owner", "joined"} {
			t.Run(where+"/"+name, func(t *testing.T) {
				simulate(t, readme, func(w *world) {
					owner, joined := w.shareAlone()
					opts := opts
					opts.Grace = time.Minute
					opts.AutoExtend = true
					worker, err := []*bourse.Broker{owner, joined}[process].StartWork(w.ctx, queue, w.handler(nil, mainHost), opts)
					require.NoError(w.t, err)
					ids := []string{"long", "second", "third"}
					require.NoError(w.t, w.jobs.publish(owner, job{id: ids[0], name: "long", takes: 50 * time.Second}))
					for _, id := range ids[1:] {
						require.NoError(w.t, w.jobs.publish(owner, job{id: id, name: id, takes: 9 * time.Second}))
					}
					w.awaitReady(w.deploy("new", release{}), 55*time.Second)
					w.must(time.Minute, "the jobs succeed", func() bool { return w.jobs.haveSucceeded(ids...) })
					var by []string
					for _, r := range w.jobs.runsOf(ids...) {
						by = append(by, r.by)
					}
					require.Equal(w.t, []string{"worker", "new#1", "new#1"}, by)
					require.NoError(w.t, worker.Err())
				})
			})
		}
	}
}

func TestASharedDirectoryIsTakenOverOnlyWhenNobodyOwnsTheBucket(t *testing.T) {
	simulate(t, readme, func(w *world) {
		owner, joined := w.shareAlone()
		worker, err := joined.StartWork(w.ctx, queue, w.handler(nil, mainHost), bourse.WorkOptions{})
		require.NoError(w.t, err)
		r := w.deploy("new", release{})
		w.awaitReady(r, 10*time.Second)
		require.NoError(w.t, owner.Close())
		time.Sleep(5 * time.Minute)
		require.ErrorIs(w.t, w.jobs.publish(joined, job{name: "refused"}), bourse.ErrStorage)
		require.Equal(w.t, "new#1", w.current(r).name)
		require.True(w.t, w.current(r).isReady())

		ids := w.give(w.current(r), job{name: "delayed", delay: 10 * time.Second})
		w.current(r).kill()
		w.retire(r)
		w.must(settleTime, "the process that had joined runs the job", func() bool { return w.jobs.haveSucceeded(ids...) })
		require.NoError(w.t, worker.Err())
	})
}

func TestASubscriptionWaitsLikeAWork(t *testing.T) {
	simulate(t, readme, func(w *world) {
		b, _ := w.shareAlone()
		sub, err := b.Subscribe(w.ctx, queue, bourse.SubscribeOptions{Prefetch: 4})
		require.NoError(w.t, err)
		for _, id := range []string{"taken", "buffered"} {
			require.NoError(w.t, w.jobs.publish(b, job{id: id, name: id}))
		}
		d, err := sub.Next(w.ctx)
		require.NoError(w.t, err)
		r := w.deploy("new", release{})
		time.Sleep(12 * time.Second)
		require.NoError(w.t, d.Ack())
		w.awaitReady(r, 3*time.Second)

		ctx, cancel := context.WithTimeout(w.ctx, 5*time.Minute)
		defer cancel()
		_, err = sub.Next(ctx)
		require.ErrorIs(w.t, err, context.DeadlineExceeded)
		require.ErrorContains(w.t, err, "another broker has taken over")
		require.NotErrorIs(w.t, err, bourse.ErrNoQuorum)
		_, err = b.Get(w.ctx, queue)
		require.ErrorIs(w.t, err, bourse.ErrStorage)
		require.Empty(w.t, w.jobs.runsOf("taken"))
		require.Len(w.t, w.jobs.runsOf("buffered"), 1)

		w.retire(r)
		_, err = sub.Next(w.ctx)
		require.ErrorIs(w.t, err, bourse.ErrStorage)
		require.False(w.t, b.Health().Live)
	})
}

func TestAnUnsettledDeliveryIsHandedOverWithoutAFailure(t *testing.T) {
	simulate(t, readme, func(w *world) {
		b, _ := w.shareAlone()
		require.NoError(w.t, w.jobs.publish(b, job{id: "held", name: "held"}))
		_, err := b.Get(w.ctx, queue)
		require.NoError(w.t, err)
		w.awaitReady(w.deploy("new", release{}), 20*time.Second)
		w.must(settleTime, "the job runs", func() bool { return w.jobs.haveSucceeded("held") })
	})
}

// The old instance stays, so the clients move only because it sends them away.
func TestRemoteClientsMoveToTheSuccessor(t *testing.T) {
	simulate(t, serve, func(w *world) {
		old := w.current(w.first(release{}))
		client, err := w.dial(w.ctx, w.dialReady)
		require.NoError(w.t, err)
		defer func() { require.NoError(w.t, client.Close()) }()
		require.NoError(w.t, w.jobs.publish(client, job{id: "long", name: "long", takes: 25 * time.Second}))
		w.deploy("new", release{})
		for end := time.Now().Add(time.Minute); time.Now().Before(end); {
			require.NoError(w.t, w.jobs.publish(client, job{}))
		}
		require.False(w.t, old.isReady())
		w.judge(0)
		require.Len(w.t, w.jobs.runsOf("long"), 1, "a remote worker needs no grace")
	})
}

// The standby sees no renewal either, and must not take the owner for dead.
func TestAnOutageOfTheStoreLeavesTheOwnerInPlace(t *testing.T) {
	for _, fault := range []buckettest.Fault{buckettest.Fails, buckettest.Hangs} {
		simulateOutage := func(w *world) {
			standby := w.current(w.first(release{}))
			r := w.deploy("new", release{})
			w.awaitReady(r, 10*time.Second)
			time.Sleep(5 * time.Second) // The standby has seen the last entry.
			standby.cutOff(3*time.Minute, fault)
			w.current(r).cutOff(3*time.Minute+5*time.Second, fault)
			w.judge(time.Minute)
			require.Len(w.t, w.started(), 2)
		}
		t.Run("", func(t *testing.T) { simulate(t, readme, simulateOutage) })
	}
}

func TestACrashLoopBesideAStandbyFillsNoDisk(t *testing.T) {
	simulate(t, readme, func(w *world) {
		w.first(release{})
		r := w.deploy("new", release{keepsDisk: true})
		for range 5 {
			w.awaitReady(r, settleTime)
			in := w.current(r)
			w.deploy("rival", release{fault: func(rival *instance) {
				if rival.awaitOpen() {
					w.retire(rival.replica)
					in.kill()
				}
			}})
			<-in.life.Done()
			time.Sleep(2 * restartDelay)
		}
		w.awaitReady(r, settleTime)
		names, err := w.current(r).disk.ReadDir("data")
		require.NoError(w.t, err)
		require.Equal(w.t, 2, strings.Count(strings.Join(names, " "), "before-restore-"), names)
		w.judge(0)
	})
}
