package app

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

// A durable job takes a step, waits for a signal, takes another step and sleeps. Its signals come before the wait, during it, at the moment
// of its timeout, or after that. Some jobs fail on the way, and some die and are replayed. Some begin with a step that fails, go on
// without it, and then continue as such a job.

const (
	// DurableQueue is the queue of those jobs, and the name of their stream.
	DurableQueue = "durable"
	// DurableDead is its dead-letter queue.
	DurableDead = "durable-dead"

	// replayers is the number of slots that replay the dead letters. With two, they race each other.
	replayers      = 2
	replayInterval = 3 * time.Second
)

// DurableJobs is the part of a Plan for durable jobs.
type DurableJobs struct {
	Queue      bourse.Queue
	Submitters int // in each slot; 0 if there are no durable jobs
}

// script is what happens to one job. It follows from the name of the job, so all processes agree on it.
type script struct {
	stepTakes, timeout, sleep time.Duration

	fails, dies string // the steps that fail once, and that reject the job until it has been replayed; "": none
	continues   bool   // it has a round before the others

	signalAfter time.Duration // when the submitter sends a signal, from the confirm on; negative: never
	races       bool          // the process that suspends the job sends a signal at the timeout,
	raceOffset  time.Duration // or this much later
}

func scriptOf(job string) script {
	random := rand.New(draws(job))
	below := func(d time.Duration) time.Duration { return time.Duration(random.Int64N(int64(d))) }
	anyStep := func(oneIn int) string { return map[int]string{0: "first", 1: "second"}[random.IntN(2*oneIn)] }
	s := script{
		stepTakes: below(20 * time.Millisecond), timeout: 300*time.Millisecond + below(time.Second),
		sleep: 500*time.Millisecond + below(time.Second), fails: anyStep(8), dies: anyStep(8), signalAfter: -1,
	}
	s.continues = random.IntN(4) == 0
	spread := time.Microsecond << random.IntN(17)
	s.raceOffset = below(2*spread) - spread
	switch random.IntN(8) {
	case 0:
		s.signalAfter = 0
	case 1: // between the read of the journal and the wait, or just after that
		s.signalAfter = below(2*s.stepTakes + 1)
	case 2: // two signals compete
		s.signalAfter = below(s.timeout + s.sleep)
		s.races = true
	case 3:
		s.signalAfter = s.timeout + below(s.sleep)
	case 4, 5, 6:
		s.races = true
	}
	return s
}

// durableLoad is that workload in one process.
type durableLoad struct {
	*app
	numbers atomic.Int64       // for jobs, runs and values
	planned chan plannedSignal // sent by submitters and handlers, received by sendSignals; never closed
}

type plannedSignal struct {
	job string
	at  time.Time
}

func (a *app) startDurableJobs(ctx context.Context, slot int) {
	l := &durableLoad{app: a, planned: make(chan plannedSignal)}
	for range a.Plan.Durable.Submitters {
		a.paced(ctx, func(int) { l.submit(ctx) })
	}
	a.running.Go(func() { l.sendSignals(ctx) })
	a.running.Go(func() {
		opts := bourse.WorkOptions{Concurrency: 16, Grace: grace}
		a.keepCalling(ctx, "Work on "+DurableQueue, func() error { return a.broker.Work(ctx, DurableQueue, l.handle, opts) })
	})
	if slot < replayers {
		a.running.Go(func() { l.replay(ctx) })
	}
}

// unique returns a text that no other call in the run returns.
func (l *durableLoad) unique(prefix string) string {
	return fmt.Sprint(prefix, l.Process, ".", l.numbers.Add(1))
}

func (l *durableLoad) submit(ctx context.Context) {
	began := time.Now()
	job := l.unique("job")
	if _, err := l.broker.Enqueue(ctx, DurableQueue, bourse.Message{ID: job}); err != nil {
		l.expect("the Enqueue of a durable job", err)
		return
	}
	l.emit(history.Event{Kind: history.Submitted, Name: job})
	l.emit(history.Event{Kind: history.Served, Name: DurableQueue, At: began})
	if after := scriptOf(job).signalAfter; after >= 0 {
		l.plan(ctx, job, time.Now().Add(after))
	}
}

func (l *durableLoad) plan(ctx context.Context, job string, at time.Time) {
	select {
	case l.planned <- plannedSignal{job: job, at: at}:
	case <-ctx.Done():
	}
}

// sendSignals starts a goroutine for each planned signal. A handler cannot do that itself, since it may outlive app.running.
func (l *durableLoad) sendSignals(ctx context.Context) {
	for {
		select {
		case p := <-l.planned:
			l.running.Go(func() {
				if sleep(ctx, time.Until(p.at)) {
					l.signal(ctx, p.job)
				}
			})
		case <-ctx.Done():
			return
		}
	}
}

// signal sends a new value until the answer is final, as the sender of a webhook does.
func (l *durableLoad) signal(ctx context.Context, job string) {
	e := history.Event{Name: job, Call: history.SignalCall, Text: l.unique("signal")}
	l.emitAs(history.Signals, e)
	for !l.stopping.Load() {
		err := durable.Signal(ctx, l.broker, DurableQueue, job, history.SignalCall, e.Text)
		if answer := finalAnswer(err); answer != "" {
			l.emitAs(answer, e)
			return
		}
		if !errors.Is(err, durable.ErrDead) {
			l.expect("Signal", err)
		}
		if !sleep(ctx, 2*retryPause) {
			return
		}
	}
}

// finalAnswer returns "" for an error after which a signal is sent again.
func finalAnswer(err error) history.Kind {
	switch {
	case err == nil:
		return history.Accepted
	case errors.Is(err, durable.ErrTooLate):
		return history.TooLate
	case errors.Is(err, durable.ErrConflict):
		return history.Conflicts
	case errors.Is(err, bourse.ErrNotFound):
		return history.NoJob
	}
	return ""
}

func (l *durableLoad) replay(ctx context.Context) {
	for sleep(ctx, replayInterval/2+rand.N(replayInterval)) {
		replayed, err := l.broker.Replay(ctx, DurableDead, bourse.ReplayOptions{})
		l.expect("Replay", err)
		for _, failure := range replayed.Failures {
			l.expect("the replay of "+failure.ID, failure.Err)
		}
	}
}

func (l *durableLoad) handle(ctx context.Context, d *bourse.Delivery) error {
	j := &jobRun{load: l, script: scriptOf(d.ID), event: history.Event{Name: d.ID, Run: int(l.numbers.Add(1))}}
	begins := j.event
	begins.Count = len(d.Deaths)
	begins.Failures = d.Failures
	l.emitAs(history.Begins, begins) // before the journal is read
	err := durable.Handler(j.run)(ctx, struct{}{}, d)
	if !errors.Is(err, errPlanned) {
		l.expect("the durable job "+d.ID, err)
	}
	return err
}

// jobRun is one call of the handler.
type jobRun struct {
	script
	load  *durableLoad
	event history.Event // what its events have in common
}

func (j *jobRun) report(kind history.Kind, call, value string, wait time.Duration) {
	e := j.event
	e.Call = call
	e.Text = value
	e.Count = int(wait.Milliseconds())
	j.load.emitAs(kind, e)
}

func (j *jobRun) run(ctx context.Context, r *durable.Run, _ struct{}) error {
	if j.continues && len(r.Delivery().Body) == 0 {
		return j.firstRound(ctx, r)
	}
	j.report(history.Returns, history.KeyCall, r.Key("first"), 0)
	if err := j.step(ctx, r, "first"); err != nil {
		return err
	}
	if err := j.await(ctx, r); err != nil {
		return err
	}
	if err := j.step(ctx, r, "second"); err != nil {
		return err
	}
	// The sleep also keeps the job in its queue, so that a late signal is refused as such.
	j.report(history.Waits, "sleep", "", j.sleep)
	if err := durable.Sleep(ctx, r, "sleep", j.sleep); err != nil {
		return err
	}
	j.report(history.Returns, "sleep", history.TimeIsUp, 0)
	j.report(history.Finishes, "", "", 0)
	return nil
}

// firstRound takes the error of a step for its value, which all runs must agree on once the handler has gone on from it.
func (j *jobRun) firstRound(ctx context.Context, r *durable.Run) error {
	_, declined := durable.Step(ctx, r, "card", func(context.Context) (bool, error) {
		value := j.load.unique("value")
		j.report(history.Executes, "card", value, 0)
		return false, fmt.Errorf("%s%w", value, errDeclined)
	})
	value, ok := strings.CutSuffix(declined.Error(), errDeclined.Error())
	if !ok || !errors.Is(declined, errDeclined) {
		return declined
	}
	if err := j.step(ctx, r, "other card"); err != nil {
		return err
	}
	j.report(history.Returns, "card", value, 0)
	if err := durable.Sleep(ctx, r, "round", j.stepTakes); err != nil {
		return err
	}
	return durable.Continue(ctx, r, struct{}{})
}

var errDeclined = errors.New(" is declined")

// step has another value each time that its function runs.
func (j *jobRun) step(ctx context.Context, r *durable.Run, name string) error {
	value, err := durable.Step(ctx, r, name, func(ctx context.Context) (string, error) {
		value := j.load.unique("value")
		j.report(history.Executes, name, value, 0)
		sleep(ctx, j.stepTakes)
		switch d := r.Delivery(); {
		case name == j.dies && len(d.Deaths) == 0:
			return "", bourse.Reject(errPlanned)
		case name == j.fails && d.Failures == 0:
			return "", errPlanned
		}
		return padded(value), nil
	})
	if err == nil {
		j.report(history.Returns, name, strings.TrimSpace(value), 0)
	}
	return err
}

// padded makes some values long enough to stay in the log, and some to be read one by one.
func padded(value string) string {
	lengths := [...]int{0, 0, 300, 5000}
	return value + strings.Repeat(" ", lengths[draws(value).Uint64()%uint64(len(lengths))])
}

func (j *jobRun) await(ctx context.Context, r *durable.Run) error {
	j.report(history.Waits, history.SignalCall, "", j.timeout)
	deadline := time.Now().Add(j.timeout)
	value, err := durable.Await[string](ctx, r, history.SignalCall, j.timeout)
	switch {
	case errors.Is(err, durable.ErrTimeout):
		value = history.TimeIsUp
	case errors.Is(err, durable.ErrSuspended) && j.races:
		j.load.plan(ctx, j.event.Name, deadline.Add(j.raceOffset))
		return err
	case err != nil:
		return err
	}
	j.report(history.Returns, history.SignalCall, value, 0)
	return nil
}
