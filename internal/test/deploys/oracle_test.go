package deploys

// This file has the oracle. No confirmed job is lost. No job runs twice or fails without a crash or an expired grace. No job starts on an
// instance that another has replaced. Within a minute of the last deploy or crash exactly one instance serves, and then stays. After
// an outage the service is back within seconds, and stays so.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
)

// ackLag is how long before a crash a job may have ended whose ack is lost.
const ackLag = 2 * time.Second

type job struct {
	id, name     string // a job without a name is one of many, which a timeline leaves out
	takes, delay time.Duration
	noRetry      bool
	poison       bool // it kills its process

	// The ledger fills these in.
	published time.Time
	confirmed bool
	runs      []*run
}

type run struct {
	by         string
	start, end time.Time // end is zero while it runs
	failures   int
	succeeded  bool
}

type period struct{ from, to time.Time }

// ledger records what happens to the jobs.
type ledger struct {
	line *timeline

	mu      sync.Mutex // guards the fields below
	count   int
	jobs    map[string]*job
	crashes []period
	lenient bool // only a loss counts
}

func newLedger(line *timeline) *ledger { return &ledger{line: line, jobs: map[string]*job{}} }

func (l *ledger) newID(name string) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.count++
	return fmt.Sprint(cmp.Or(name, "job"), "-", l.count)
}

// publish makes one attempt. A job that is not confirmed may still run.
func (l *ledger) publish(b *bourse.Broker, j job) error {
	if j.id == "" {
		j.id = l.newID(j.name)
	}
	j.published = time.Now()
	l.mu.Lock()
	l.jobs[j.id] = &j
	l.mu.Unlock()
	m := bourse.Message{ID: j.id, Delay: j.delay}
	if j.noRetry {
		m.MaxRetries = bourse.NoRetry
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	_, err := b.Enqueue(ctx, queue, m)
	l.mu.Lock()
	defer l.mu.Unlock()
	j.confirmed = err == nil
	return err
}

// noteCrash records a crash, or an outage of length d in which an instance may be replaced without a handover.
func (l *ledger) noteCrash(d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.crashes = append(l.crashes, period{time.Now(), time.Now().Add(d)})
}

// checkOnlyLosses is for a world with a release that has no lease.
func (l *ledger) checkOnlyLosses() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lenient = true
}

func (l *ledger) crashedLocked(from, to time.Time) bool {
	return slices.ContainsFunc(l.crashes, func(c period) bool { return !c.to.Before(from) && !c.from.After(to) })
}

func (l *ledger) mayFailLocked(j *job) bool {
	return l.lenient || j.takes > grace || l.crashedLocked(j.published, time.Now())
}

func (l *ledger) mayRepeatLocked(j *job, last *run) bool {
	return l.lenient || j.takes > grace || l.crashedLocked(last.start, cmp.Or(last.end, time.Now()).Add(ackLag))
}

func (l *ledger) noteLocked(j *job, who, what string) {
	e := event{who: who, what: j.id + " " + what}
	if j.name == "" {
		e.job = j.id
	}
	l.line.add(e)
}

// start judges the start of a job. successor is the instance that has replaced the one on which it starts, if any.
func (l *ledger) start(who, successor string, d *bourse.Delivery) (*job, *run) {
	l.mu.Lock()
	defer l.mu.Unlock()
	j := l.jobs[d.ID]
	l.noteLocked(j, who, fmt.Sprintf("starts with %d failures", d.Failures))
	if successor != "" && !l.lenient {
		l.line.violate(j.id, "%s starts on %s, which %s has replaced", j.id, who, successor)
	}
	if n := len(j.runs); n > 0 && !l.mayRepeatLocked(j, j.runs[n-1]) {
		l.line.violate(j.id, "%s runs twice without a crash or an expired grace: on %s and %s", j.id, j.runs[n-1].by, who)
	}
	if d.Failures > 0 && !l.mayFailLocked(j) {
		l.line.violate(j.id, "%s has a failure without a crash or an expired grace", j.id)
	}
	r := &run{by: who, start: time.Now(), failures: d.Failures}
	j.runs = append(j.runs, r)
	return j, r
}

func (l *ledger) end(j *job, r *run, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	r.end = time.Now()
	r.succeeded = err == nil
	l.noteLocked(j, r.by, fmt.Sprint("ends: ", err))
}

// runsOf returns copies of the runs of the jobs.
func (l *ledger) runsOf(ids ...string) (runs []run) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, id := range ids {
		for _, r := range l.jobs[id].runs {
			runs = append(runs, *r)
		}
	}
	return runs
}

func (l *ledger) haveSucceeded(ids ...string) bool {
	return !slices.ContainsFunc(ids, func(id string) bool {
		return !slices.ContainsFunc(l.runsOf(id), func(r run) bool { return r.succeeded })
	})
}

// checkOutcomes wants each confirmed job to have succeeded, or to be a dead letter for a reason.
func (l *ledger) checkOutcomes(dead map[string]bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(l.jobs)) {
		j := l.jobs[id]
		succeeded := slices.ContainsFunc(j.runs, func(r *run) bool { return r.succeeded })
		switch {
		case dead[id] && !j.poison && (!j.noRetry || !l.mayFailLocked(j)):
			l.line.violate(id, "%s is a dead letter, after %d runs", id, len(j.runs))
		case j.confirmed && !succeeded && !dead[id]:
			l.line.violate(id, "%s was confirmed, but is lost or still waits, after %d runs", id, len(j.runs))
		}
	}
}

var errKilled = errors.New("killed")

// handler runs the jobs of a virtual host. in is nil for a worker whose process outlives the instances.
func (w *world) handler(in *instance, host string) bourse.Handler {
	who, life := "worker", w.ctx
	if in != nil {
		who, life = in.name, in.life
	}
	return func(ctx context.Context, d *bourse.Delivery) error {
		if life.Err() != nil {
			return errKilled
		}
		if in != nil && in.replica.stray {
			return nil
		}
		j, r := w.jobs.start(who, w.successorOf(in, host), d)
		if j.poison {
			in.kill()
		}
		var err error
		select {
		case <-time.After(j.takes):
		case <-ctx.Done():
			err = fmt.Errorf("%w: %w", ctx.Err(), context.Cause(ctx))
		case <-life.Done():
		}
		if life.Err() != nil {
			err = errKilled
		}
		w.jobs.end(j, r, err)
		return err
	}
}

func (w *world) successorOf(in *instance, host string) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	if owner := w.owners[host]; in != nil && owner != nil && owner != in {
		return owner.name
	}
	return ""
}

func (w *world) isSettled() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return time.Since(w.disturbed) > settleTime
}

func (w *world) checkOneServes() {
	if !w.isSettled() {
		return
	}
	ready := w.ready()
	if len(ready) != 1 {
		w.line.violate("", "%d instances are ready, more than a minute after the last deploy or crash", len(ready))
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.server != nil && w.server != ready[0] {
		w.line.violate("", "%s serves in place of %s, more than a minute after the last deploy or crash", ready[0].name, w.server.name)
	}
	w.server = ready[0]
}

// judge lets the world settle and stay so for d, and then checks the instances and the jobs.
func (w *world) judge(d time.Duration) {
	w.must(time.Hour, "the crashes end", w.isSettled)
	time.Sleep(d)
	w.checkOneServes()
	ready := w.ready()
	if len(ready) != 1 {
		w.line.violate("", "%d instances are ready at the end", len(ready))
		return
	}
	for _, in := range w.alive() {
		if in != ready[0] {
			w.checkStandby(in)
		}
	}
	last := w.give(ready[0], job{name: "last"})
	w.must(5*time.Second, "the instance that is ready runs a job", func() bool { return w.jobs.haveSucceeded(last...) })
	w.jobs.checkOutcomes(w.deadLetters(ready[0]))
}

const (
	resumeTime  = 3 * time.Second  // from the return of the store to that of the service
	shortOutage = 8 * time.Second  // a shorter one never changes the owner
	restartTime = 10 * time.Second // for the supervisor to restart a standby that has taken the owner for dead
)

// judgeMinuteAfterOutage is called when the store is back. Within resumeTime the owner must confirm a job, and from then on it must be the
// one instance that is ready, and so starts jobs. With mayChange, another one may have its place.
func (w *world) judgeMinuteAfterOutage(owner *instance, mayChange bool) {
	back := time.Now()
	serves := func() bool {
		confirms := w.jobs.publish(owner.broker(mainHost), job{name: "after"}) == nil
		return confirms && time.Since(back) <= resumeTime && w.await(resumeTime-time.Since(back), owner.isReady)
	}
	switch resumed := !owner.hasEnded() && serves(); {
	case resumed:
	case mayChange:
		w.must(restartTime, "an instance takes over", func() bool { return len(w.ready()) == 1 && w.ready()[0] != owner })
		owner = w.ready()[0]
	default:
		w.line.violate("", "%s does not serve within %v of the store", owner.name, resumeTime)
	}
	time.Sleep(resumeTime - time.Since(back))
	for ; time.Since(back) < time.Minute; time.Sleep(250 * time.Millisecond) {
		if ready := w.ready(); len(ready) != 1 || ready[0] != owner {
			w.line.violate("", "%s is not the one instance that serves in the minute after the outage", owner.name)
		}
	}
}

// checkStandby wants an instance that does not serve to say so, and to refuse publishes.
func (w *world) checkStandby(in *instance) {
	for _, host := range w.program.hosts {
		b := in.broker(host)
		if b == nil {
			w.line.violate("", "%s is still opening", in.name)
			return
		}
		if h := b.Health(); !h.Live || h.Ready || h.WhyNotReady == "" {
			w.line.violate("", "the standby %s has for %q the health %+v", in.name, host, h)
		}
		if s := inspect.Stats(w.t, b).Offsite; s.State != "replaced" || s.Problem == "" {
			w.line.violate("", "the standby %s has for %q the statistics %+v", in.name, host, s)
		}
		if err := w.jobs.publish(b, job{name: "refused"}); !errors.Is(err, bourse.ErrStorage) {
			w.line.violate("", "the standby %s answers a publish to %q with %v, want ErrStorage", in.name, host, err)
		}
	}
}

func (w *world) deadLetters(in *instance) map[string]bool {
	dead := map[string]bool{}
	for _, host := range w.program.hosts {
		for m, err := range in.broker(host).Browse(w.ctx, bourse.ParkingQueue, bourse.BrowseOptions{}) {
			if errors.Is(err, bourse.ErrNotFound) {
				break
			}
			require.NoError(w.t, err)
			dead[m.ID] = true
		}
	}
	return dead
}
