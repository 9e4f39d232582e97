package deploys

// Goal: the cases that need more than the oracle of the crossing. Method: the same world, with a script for each.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/buckettest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/storage"
)

func inEachProgram(t *testing.T, f func(w *world)) {
	for _, p := range testenv.Sample(t, len(programs), programs) {
		t.Run(p.name, func(t *testing.T) { simulate(t, p, f) })
	}
}

// openAlone opens a broker that no supervisor knows, on an empty disk.
func (w *world) openAlone(name string, wait bool) (*bourse.Broker, *buckettest.Bucket, error) {
	in := &instance{w: w, replica: new(replica), name: name, bucket: w.store.Connect(), disk: new(storage.MemFS), life: w.ctx}
	in.bucket.SetRule(in.fateOf)
	opts := in.options("data")
	opts.Offsite.Wait = wait
	b, err := bourse.NewBroker(w.ctx, opts)
	w.line.note(name, "has opened its broker: %v", err)
	if err != nil {
		return nil, nil, err
	}
	w.running.Go(func() {
		<-w.ctx.Done()
		_ = b.Close()
	})
	return b, in.bucket, b.Declare(w.ctx, bourse.JobQueue(queue))
}

// seed leaves a closed run with these jobs in the bucket, and returns their IDs.
func (w *world) seed(jobs ...job) (ids []string) {
	b, _, err := w.openAlone("seed", true)
	require.NoError(w.t, err)
	for _, j := range jobs {
		j.id = w.jobs.newID(j.name)
		require.NoError(w.t, w.jobs.publish(b, j))
		ids = append(ids, j.id)
	}
	require.NoError(w.t, b.Close())
	return ids
}

func TestAJobThatEndsItsProcessIsContained(t *testing.T) {
	idleOwner := share // After a crash, the job starts when the lease of the second process has ended.
	idleOwner.main = func(in *instance) error { return runSharing(in, false) }
	cases := []struct {
		name          string
		program       program
		ahead, behind int
		delay         time.Duration // of the poison
		release       release
		moreCrashes   int  // that the test waits for
		quick         bool // the sound jobs take no time, so that no upload comes between them
	}{
		{name: "alone", program: readme},
		{name: "first", program: readme, behind: 8},
		{name: "between", program: readme, ahead: 8, behind: 8},
		{name: "far-behind", program: readme, ahead: 60, behind: 8},
		{name: "behind-quick-jobs", program: readme, ahead: 300, behind: 8, quick: true},
		{name: "due-later", program: readme, delay: 5 * time.Minute},
		{name: "shared", program: share, ahead: 8, behind: 8},
		{name: "shared-with-an-idle-owner", program: idleOwner, moreCrashes: 1},
		{name: "with-a-disk", program: readme, ahead: 8, behind: 8, release: release{keepsDisk: true}},
	}
	for _, c := range cases {
		for _, handlers := range []int{1, 4} {
			t.Run(fmt.Sprintf("%s/handlers=%d", c.name, handlers), func(t *testing.T) {
				testenv.SkipUnlessSampled(t, 6)
				simulate(t, c.program, func(w *world) {
					w.concurrency = handlers
					sound := job{name: "sound", takes: 100 * time.Millisecond}
					uncounted := 2 // The first crashes may be charged to other jobs, or to none.
					if c.quick {
						sound.takes = 0
						uncounted = 4 // The way to the poison is an eighth as long after each.
					}
					ids := w.seed(slices.Concat(
						slices.Repeat([]job{sound}, c.ahead),
						[]job{{name: "poison", poison: true, delay: c.delay}},
						slices.Repeat([]job{sound}, c.behind),
					)...)
					w.deploy("old", c.release)
					w.checkContained(ids[c.ahead], slices.Concat(ids[:c.ahead], ids[c.ahead+1:]), c.delay, uncounted, c.moreCrashes)
				})
			})
		}
	}
}

// checkContained wants the sound jobs to run, and the poison to count its crashes until it is a dead letter.
func (w *world) checkContained(poison string, sound []string, delay time.Duration, uncounted, more int) {
	const uncountedCrashes = "the crashes do not count as failures of the poison"
	isCounted := func() bool {
		runs := w.jobs.runsOf(poison)
		return len(runs) == 0 || runs[len(runs)-1].failures >= len(runs)-1-uncounted
	}
	// If fewer crashes go uncounted than may, the backoff grows sooner, and the last of these runs is hours away. Three counted crashes show
	// as much.
	hasRunAgain := func() bool {
		runs := w.jobs.runsOf(poison)
		return len(runs) > uncounted+1+more || len(runs) > 0 && runs[len(runs)-1].failures >= 3+more
	}
	isDone := func() bool { return w.jobs.haveSucceeded(sound...) && hasRunAgain() }
	w.must(delay+30*time.Minute, "the sound jobs run, and the poison runs again", func() bool { return isDone() || !isCounted() })
	require.True(w.t, isCounted(), uncountedCrashes)
	if testenv.Size(0, 1) == 0 { // The last crashes are hours apart.
		return
	}
	for range 48 {
		time.Sleep(time.Hour)
		require.True(w.t, isCounted(), uncountedCrashes)
		if ready := w.ready(); len(ready) == 1 && w.deadLetters(ready[0])[poison] {
			w.judge(time.Minute)
			return
		}
	}
	w.line.violate("", "the poison is no dead letter after two days")
}

// After this much silence a newcomer may claim the bucket.
const leaseTime = 25 * time.Second

func TestNoJobStartsInALongOutage(t *testing.T) {
	const length = 3 * time.Minute
	for name, fault := range map[string]buckettest.Fault{"fails": buckettest.Fails, "hangs": buckettest.Hangs} {
		t.Run(name, func(t *testing.T) {
			inEachProgram(t, func(w *world) {
				w.concurrency = 1
				in := w.current(w.first(release{}))
				var ids []string
				for range 50 {
					ids = append(ids, w.give(in, job{takes: 2 * time.Second})...)
				}
				begin := time.Now()
				in.cutOff(length, fault)
				time.Sleep(length - time.Second)
				late := slices.DeleteFunc(w.jobs.runsOf(ids...), func(r run) bool { return r.start.Sub(begin) < leaseTime })
				if len(late) > 0 {
					w.line.violate("", "%d jobs have started after %v of the outage", len(late), leaseTime)
				}
				if role := in.role(); in.hasEnded() || !role.live || role.ready {
					w.line.violate("", "in the outage %s is %v, want live and not ready", in.name, role)
				}
				w.judge(2 * time.Minute)
				require.Len(w.t, w.started(), 1, "an outage needs no restart")
			})
		})
	}
}

func TestANewcomerReplacesAnInstanceThatIsCutOff(t *testing.T) {
	inEachProgram(t, func(w *world) {
		old := w.current(w.first(release{}))
		// These come due on both sides of the takeover.
		for delay := 20 * time.Second; delay < time.Minute; delay += 5 * time.Second {
			w.give(old, job{name: "delayed", delay: delay})
		}
		old.cutOff(2*time.Minute, buckettest.Hangs)
		w.jobs.noteCrash(leaseTime) // A job that the old instance starts within its lease runs again.
		r := w.deploy("new", release{})
		w.must(30*time.Second, "the newcomer is ready", func() bool { return w.current(r).isReady() })
		w.judge(time.Minute)
	})
}

// No supervisor's probe is needed: the README's program exits by itself.
func TestWorkOfAStandbyReturnsOnlyWhenNobodyOwnsTheBucket(t *testing.T) {
	for _, end := range []string{"closes", "killed"} {
		t.Run(end, func(t *testing.T) {
			simulate(t, readme, func(w *world) {
				b, _, err := w.openAlone("standby", true)
				require.NoError(w.t, err)
				worker, err := b.StartWork(w.ctx, queue, w.handler(nil, mainHost), bourse.WorkOptions{})
				require.NoError(w.t, err)
				r := w.deploy("new", release{})
				time.Sleep(5 * time.Minute)
				require.ErrorIs(w.t, w.jobs.publish(b, job{name: "refused"}), bourse.ErrStorage)
				time.Sleep(time.Second)
				require.NoError(w.t, worker.Err())
				require.True(w.t, b.Health().Live)

				if end == "killed" {
					w.current(r).kill()
				}
				w.retire(r)
				w.must(settleTime, "Work returns", func() bool { return worker.Err() != nil })
				require.ErrorIs(w.t, worker.Err(), bourse.ErrStorage)
				require.False(w.t, b.Health().Live)
			})
		})
	}
}

// An earlier release claims before it replays, and may then find a command that it does not know.
func TestAStandbyReturnsAfterAClaimWithoutAStart(t *testing.T) {
	simulate(t, readme, func(w *world) {
		old := w.first(release{})
		w.disturb(2 * time.Minute)
		before := len(w.store.Names("log/"))
		r := w.deploy("earlier", release{noLease: true})
		for len(w.store.Names("log/")) == before {
			time.Sleep(time.Millisecond)
		}
		w.current(r).kill()
		w.retire(r)
		w.must(15*time.Second, "the claim ends the run", func() bool { return !w.current(old).isReady() })
		w.judge(time.Minute)
	})
}

func TestTwoReplicasWithDisksPileUpNoCopies(t *testing.T) {
	simulate(t, readme, func(w *world) {
		replicas := []*replica{w.first(release{keepsDisk: true})}
		stop := w.load()
		replicas = append(replicas, w.deploy("new", release{keepsDisk: true}))
		for turn := range 6 { // Each restart of the standby takes the bucket back.
			time.Sleep(15 * time.Second)
			w.disturb(0)
			w.current(replicas[turn%2]).stop()
		}
		time.Sleep(15 * time.Second)
		stop()
		for _, r := range replicas {
			names, err := w.current(r).disk.ReadDir("data")
			require.NoError(w.t, err)
			copies := slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, "before-restore-") })
			require.LessOrEqual(w.t, len(copies), 1, "%s has %v", r.name, copies)
		}
		w.judge(time.Minute)
	})
}

func TestWithoutWaitARefusedStartLeavesTheOtherAlone(t *testing.T) {
	for _, bucket := range []string{"empty", "closed"} {
		for gap := time.Duration(0); gap < time.Second; gap += 35 * time.Millisecond {
			t.Run(fmt.Sprintf("%s/gap=%v", bucket, gap), func(t *testing.T) {
				simulate(t, readme, func(w *world) {
					if bucket == "closed" {
						w.seed(job{})
					}
					var brokers [2]*bourse.Broker
					var errs [2]error
					var starting sync.WaitGroup
					for i := range brokers {
						starting.Go(func() {
							pause(w.ctx, time.Duration(i)*gap)
							brokers[i], _, errs[i] = w.openAlone(fmt.Sprint("replica", i), false)
						})
					}
					starting.Wait()
					working := slices.DeleteFunc(brokers[:], func(b *bourse.Broker) bool { return b == nil || !w.uploads(b) })
					require.Len(w.t, working, 1, "brokers that work, after these errors: %v", errors.Join(errs[:]...))
				})
			})
		}
	}
}

// uploads reports whether b takes a job, and gets it into the bucket.
func (w *world) uploads(b *bourse.Broker) bool {
	err := w.jobs.publish(b, job{})
	time.Sleep(5 * time.Second)
	s := inspect.Stats(w.t, b).Offsite
	return err == nil && b.Health().Ready && s.State == "ok" && s.Lag == 0
}

// checksEarly is a store that checks the condition of a write 40 ms before it writes. It hides that from the probe.
func checksEarly(store *buckettest.Store) buckettest.Rule {
	return func(r buckettest.Request) buckettest.Fate {
		isContested := strings.Contains(r.Name, "log/") || strings.Contains(r.Name, "lease/")
		if r.Op == buckettest.Create && isContested && store.Object(r.Name) == nil {
			return buckettest.Fate{Fault: buckettest.Overwrites, Takes: 80 * time.Millisecond}
		}
		return buckettest.Fate{Takes: requestTime}
	}
}

func TestOrderlyDeploysNeedNoAtomicConditionalWrite(t *testing.T) {
	inEachProgram(t, func(w *world) {
		w.rule = checksEarly(w.store)
		w.concurrency = 16
		old := w.first(release{})
		ctx, stop := context.WithCancel(w.ctx)
		for range 5 { // Confirms then wait all the time, so that a link is always under way.
			context.AfterFunc(ctx, w.load())
			time.Sleep(82 * time.Millisecond)
		}
		for n := range testenv.Size(testenv.Quick(2, 6), 20) {
			time.Sleep(time.Second + time.Duration(n)*17*time.Millisecond)
			next := w.deploy(fmt.Sprint("new", n), release{})
			w.must(settleTime, "the newcomer is ready", func() bool { return w.current(next).isReady() })
			w.retire(old)
			old = next
		}
		stop()
		w.judge(time.Minute)
	})
}

func TestAnIdleOwnerCostsAtMostTwoDollarsAMonth(t *testing.T) {
	const (
		measured = 20 * time.Minute
		month    = 730 * time.Hour
	)
	// The manual has the price of a PUT. The others are those of the same price list.
	perMillion := map[buckettest.Op]float64{buckettest.Create: 5, buckettest.List: 5, buckettest.Read: 0.4, buckettest.Delete: 0}
	measure := func(w *world, of release) {
		in := w.current(w.first(of))
		w.give(in, job{})
		time.Sleep(2 * time.Minute)
		in.bucket.TakeRequests()
		objects := len(w.store.Names(""))
		time.Sleep(measured)
		var dollars float64
		counts := map[buckettest.Op]int{}
		for _, r := range in.bucket.TakeRequests() {
			counts[r.Op]++
			dollars += perMillion[r.Op] / 1e6 * float64(month/measured)
		}
		w.t.Logf("$%.2f a month; requests in %v: %v", dollars, measured, counts)
		require.LessOrEqual(w.t, dollars, 2.0)
		require.Less(w.t, len(w.store.Names(""))-objects, 20, "the objects of renewals pile up")
		w.judge(0)
	}
	inEachProgram(t, func(w *world) { measure(w, release{}) })
	t.Run("without Wait", func(t *testing.T) {
		testenv.SkipUnlessSampled(t, 3)
		inEachProgram(t, func(w *world) { measure(w, release{noWait: true}) })
	})
}
