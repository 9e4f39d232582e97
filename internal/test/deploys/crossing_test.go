package deploys

// Goal: every deploy ends with one instance that serves, and costs no job a second run or a failure. Method: cross the program, what the
// old instance is doing, how the new one starts and how it ends, and judge each case by the oracle.

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/boursemq/bourse/internal/test/buckettest"
	"github.com/boursemq/bourse/internal/test/testenv"
)

// activity is what the old instance is doing at the deploy.
type activity struct {
	name  string
	load  bool
	job   *job
	fault func(*instance)
}

var activities = []activity{
	{name: "idle"},
	{name: "load", load: true},
	{name: "long-job", job: &job{name: "long", takes: grace - time.Second}},
	{name: "beyond-grace", job: &job{name: "longer", takes: 25 * time.Second}},
	{name: "no-retry", job: &job{name: "once", takes: grace - time.Second, noRetry: true}},
	{name: "delayed", job: &job{name: "delayed", delay: 9 * time.Minute}},
	{name: "cut-briefly", load: true, fault: func(in *instance) { in.cutOff(3*time.Second, buckettest.Fails) }},
	{name: "cut-for-long", load: true, fault: func(in *instance) {
		in.cutOff(90*time.Second, buckettest.Hangs)
		in.w.jobs.noteCrash(90 * time.Second)
	}},
	{name: "killed-idle", fault: (*instance).kill},
	{name: "killed-busy", load: true, fault: (*instance).kill},
}

// oldStop says when a rollout stops the old replica.
type oldStop int

const (
	beforeStart oldStop = iota
	atStart
	onceReady
	never
)

// rollout is how the new release starts.
type rollout struct {
	name   string
	stop   oldStop
	second bool // a second new replica starts after gap
	gap    time.Duration
}

var rollouts = []rollout{
	{name: "after", stop: beforeStart},
	{name: "same-instant", stop: atStart},
	{name: "overlapping", stop: onceReady},
	{name: "beside", stop: never},
	{name: "two-at-once", stop: onceReady, second: true},
	{name: "two-beside", stop: never, second: true},
	{name: "two-in-a-row", stop: onceReady, second: true, gap: 1500 * time.Millisecond},
}

// ending is what becomes of the first new replica.
type ending struct {
	name    string
	opens   bool          // the fault waits until the instance has opened its brokers
	after   time.Duration // and then for this long
	kills   bool
	removes bool          // the release is rolled back
	repeats time.Duration // the fault also hits the instances that start within this time
}

var endings = []ending{
	{name: "goes-on"},
	{name: "closes", opens: true, removes: true},
	{name: "killed", opens: true, after: 2 * time.Second, kills: true, removes: true},
	{name: "crash-loop", opens: true, after: 2 * time.Second, kills: true, repeats: time.Minute},
	{name: "stopped-early", after: 700 * time.Millisecond, removes: true},
	{name: "killed-early", after: 700 * time.Millisecond, kills: true, removes: true},
}

// fault returns a release.fault for a deploy that begins now.
func (e ending) fault() func(*instance) {
	last := time.Now().Add(e.repeats)
	return func(in *instance) {
		if !e.kills && !e.removes || e.repeats > 0 && time.Now().After(last) {
			return
		}
		if e.opens && !in.awaitOpen() || !pause(in.life, e.after) {
			return
		}
		if e.kills {
			in.kill()
		}
		if e.removes {
			in.w.retire(in.replica)
		}
	}
}

// scenario is one cell of the crossing.
type scenario struct {
	activity activity
	rollout  rollout
	ending   ending
	old, new release
}

func (s scenario) play(w *world) {
	old := w.first(s.old)
	stopLoad := func() {}
	if s.activity.load {
		stopLoad = w.load()
		time.Sleep(2 * time.Second)
	}
	stay := 2 * time.Minute // jobs that were running in two crashes wait for that long
	if j := s.activity.job; j != nil {
		w.give(w.current(old), *j)
		time.Sleep(500 * time.Millisecond)
		stay += j.delay
	}
	if s.activity.fault != nil {
		s.activity.fault(w.current(old))
	}
	s.roll(w, old)
	w.await(settleTime, func() bool { return len(w.ready()) > 0 })
	time.Sleep(3 * time.Second)
	stopLoad()
	w.judge(stay)
}

func (s scenario) roll(w *world, old *replica) {
	if s.rollout.stop == beforeStart || s.rollout.stop == atStart {
		w.retire(old)
	}
	if s.rollout.stop == beforeStart {
		<-old.gone
	}
	faulty := s.new
	faulty.fault = s.ending.fault()
	first := w.deploy("new", faulty)
	if s.rollout.second {
		pause(w.ctx, s.rollout.gap)
		w.deploy("other", s.new)
	}
	pause(w.ctx, s.ending.repeats)
	if s.ending.removes {
		w.must(2*settleTime, "the new instance opens its broker", func() bool { return first.ctx.Err() != nil })
		<-first.gone
	}
	replicas := w.supervised()
	if len(replicas) == 0 {
		w.deploy("rollback", s.old)
	}
	fresh := slices.DeleteFunc(replicas, func(r *replica) bool { return r == old })
	if s.rollout.stop != onceReady || len(fresh) == 0 {
		return
	}
	// If the old replica has restarted and won, the rollout is completed by force, after the oracle has had its look.
	w.await(settleTime+2*probeEvery, func() bool {
		return slices.ContainsFunc(fresh, func(r *replica) bool { return w.current(r).isReady() })
	})
	time.Sleep(3 * time.Second)
	w.retire(old)
}

// TestDeploys has subtests such as readme/load/overlapping/goes-on. Without the tag long it runs a sample, in which each activity meets
// each rollout and each ending, and the README's program goes through all plain deploys.
func TestDeploys(t *testing.T) {
	isWhole := testenv.Size(0, 1) == 1
	for p, program := range programs {
		for a, activity := range activities {
			for r, rollout := range rollouts {
				for e, ending := range endings {
					isPlain := p == 0 && e == 0 && !rollout.second
					isSampled := e == (a+r)%len(endings) && p == (a+r+r/2)%len(programs)
					if isWhole || isPlain || isSampled {
						name := fmt.Sprintf("%s/%s/%s/%s", program.name, activity.name, rollout.name, ending.name)
						t.Run(name, func(t *testing.T) {
							testenv.SkipUnlessSampled(t, 8)
							simulate(t, program, scenario{activity: activity, rollout: rollout, ending: ending}.play)
						})
					}
				}
			}
		}
	}
}

// A release without a lease neither renews nor answers. Beside it nothing is lost, and one instance serves.
func TestDeploysBesideAReleaseWithoutALease(t *testing.T) {
	earlier := release{noLease: true}
	for _, activity := range activities[:2] {
		for _, rollout := range rollouts[:4] {
			cases := map[string]scenario{"downgrade": {activity: activity, rollout: rollout, new: earlier}}
			if rollout.stop != never { // An earlier release that was replaced stays ready, or exits and takes the bucket back.
				cases["upgrade"] = scenario{activity: activity, rollout: rollout, old: earlier}
			}
			for name, s := range cases {
				t.Run(fmt.Sprintf("%s/%s/%s", name, activity.name, rollout.name), func(t *testing.T) {
					simulate(t, readme, func(w *world) {
						w.jobs.checkOnlyLosses()
						s.play(w)
					})
				})
			}
		}
	}
}
