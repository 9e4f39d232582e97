package app

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/boursemq/bourse"
)

// Each slot works on two queues as a program from the manual would. The director enqueues sound jobs, and jobs whose code goes wrong.

// The queues of Plan.Users.
const (
	UserJobs  = "user-jobs"  // has a backoff
	UserPlain = "user-plain" // has none
	UserDead  = "user-dead"

	// UserCrashes is MaxCrashes of UserJobs.
	UserCrashes = 3
)

// The kinds of jobs in those queues. Mode.Faulty makes all but SoundJob and KillingJob go wrong.
const (
	SoundJob   = "sound"
	KillingJob = "killing"
	HangingJob = "hanging"
	FailingJob = "failing"
	RenamedJob = "renamed" // no process has a handler for it
	FlakyJob   = "flaky"   // stands for a SoundJob that fails once
)

const (
	soundJobTakes = 700 * time.Millisecond
	userHandlers  = 4
)

func (p *Plan) userQueues() []bourse.Declaration {
	jobs := bourse.JobQueue(UserJobs)
	jobs.MaxCrashes = UserCrashes
	jobs.Retry.Max = 30 * time.Second // so that jobs come back soon after their fault
	jobs.AckDeadline = 30 * time.Second
	if p.Seed%2 == 1 { // it passes before a crash is noticed
		jobs.AckDeadline = 2 * time.Second
	}
	jobs.DeadLetter.RoutingKey = UserDead
	return []bourse.Declaration{jobs, bourse.Queue{Name: UserPlain, DeadLetter: jobs.DeadLetter}, lasting(UserDead, "")}
}

func userKind(name string) bourse.Kind[bool] { return bourse.Kind[bool]{Name: name, Queue: UserJobs} }

// enqueueUserJobs enqueues one job of the kind order.Step, unless that is empty, and order.Count sound jobs behind it.
func (a *app) enqueueUserJobs(ctx context.Context, order Order) error {
	var batch []bourse.Message
	for i := range order.Count + 1 {
		kind := SoundJob
		if i == 0 {
			kind = order.Step
		}
		if kind == "" {
			continue
		}
		failsOnce := kind == FlakyJob
		if failsOnce {
			kind = SoundJob
		}
		m, err := userKind(kind).Message(failsOnce)
		if err != nil {
			return err
		}
		m.RoutingKey = order.Queue
		if kind == FailingJob || kind == HangingJob { // they must last as long as their fault
			m.MaxRetries = bourse.NoLimit
		}
		batch = append(batch, m)
	}
	return a.broker.PublishBatch(ctx, batch)
}

func (a *app) startUserJobs(ctx context.Context) {
	for _, queue := range []string{UserJobs, UserPlain} {
		a.running.Go(func() {
			a.keepCalling(ctx, "Work on "+queue, func() error {
				return a.broker.Work(ctx, queue, a.newUserHandler(ctx), bourse.WorkOptions{Concurrency: userHandlers, Grace: grace})
			})
		})
	}
	fail := func(context.Context, *bourse.Delivery) error { return errUserCode }
	a.running.Go(func() { a.runExtraWorker(ctx, UserPlain, fail, func(m Mode) int { return m.BrokenWorker }) })
	a.running.Go(func() {
		a.runExtraWorker(ctx, UserJobs, a.newUserHandler(ctx), func(m Mode) int { return m.NewWorker })
	})
}

// runBadRelease ends the process before any sound job is done.
func (a *app) runBadRelease(ctx context.Context) {
	err := retry(ctx, func() error {
		_, err := a.broker.StartWork(ctx, UserJobs, a.newUserHandler(ctx), bourse.WorkOptions{Concurrency: userHandlers, Grace: grace})
		a.expect("StartWork", err)
		return err
	})
	if err == nil && sleep(ctx, soundJobTakes/2) {
		a.env.Exit(Exit{Reason: BadRelease})
	}
}

var errUserCode = errors.New("dial mail.bourse.test:587: wrong password")

func (a *app) newUserHandler(process context.Context) bourse.Handler {
	var hanging sync.Map // the IDs of the jobs that hang in this Work
	mux := bourse.Mux(
		userKind(SoundJob).Handle(func(ctx context.Context, failsOnce bool, d *bourse.Delivery) error {
			if failsOnce && d.Failures == 0 {
				return errUserCode
			}
			sleep(ctx, soundJobTakes)
			return ctx.Err()
		}),
		userKind(KillingJob).Handle(func(ctx context.Context, _ bool, d *bourse.Delivery) error {
			sleep(ctx, soundJobTakes/10)
			return a.die(ctx, d)
		}),
		userKind(HangingJob).Handle(func(_ context.Context, _ bool, d *bourse.Delivery) error {
			if _, twice := hanging.LoadOrStore(d.ID, true); twice {
				a.wrongf("I38 a job is started while it still runs in the same Work")
			}
			defer hanging.Delete(d.ID)
			a.modes.await(process, func(m Mode) bool { return !m.Faulty })
			return nil
		}),
		userKind(FailingJob).Handle(func(context.Context, bool, *bourse.Delivery) error { return errUserCode }),
	)
	return func(ctx context.Context, d *bourse.Delivery) error {
		if mended := !a.modes.get().Faulty; mended && (d.Kind() == FailingJob || d.Kind() == RenamedJob) {
			return nil
		}
		return mux(ctx, d)
	}
}

// runExtraWorker runs one more Work for as long as member returns this one.
func (a *app) runExtraWorker(ctx context.Context, queue string, h bourse.Handler, member func(Mode) int) {
	for a.modes.await(ctx, func(m Mode) bool { return member(m) == a.Member }) {
		working, stop := context.WithCancel(ctx)
		a.running.Go(func() {
			defer stop()
			a.modes.await(working, func(m Mode) bool { return member(m) != a.Member })
		})
		a.expect("the extra Work", a.broker.Work(working, queue, h, bourse.WorkOptions{Concurrency: userHandlers}))
		stop()
		sleep(ctx, retryPause)
	}
}
