package app

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

// The service of the tutorial, with its settings and its real delays of days. A sign-up also starts a durable job or a flow, tenants come
// and go, and a schedule runs each hour. Each task is Submitted under a name, and Finishes in its last handler or as a dead letter.

const serviceQueue = "mail"

// The domains of the addresses whose mail must end as a dead letter.
const (
	downDomain    = "@down.example"
	unknownDomain = "@unknown.example"
)

var (
	welcomeKind = bourse.Kind[string]{Name: "welcome", Queue: serviceQueue}
	tipsKind    = bourse.Kind[string]{Name: "tips", Queue: serviceQueue, Defaults: bourse.Message{Delay: 72 * time.Hour}}
	trialKind   = bourse.Kind[string]{Name: "trial", Queue: serviceQueue}
	resizeKind  = bourse.Kind[string]{Name: "resize", Queue: serviceQueue}
	albumKind   = bourse.Kind[string]{Name: "album", Queue: serviceQueue}
	reportKind  = bourse.Kind[string]{Name: "report", Queue: serviceQueue}
)

// service is that workload in one process.
type service struct{ *app }

func (s service) start(ctx context.Context) error {
	queue := bourse.JobQueue(serviceQueue)
	queue.Dedup.Window = 24 * time.Hour
	queue.Status.Window = 24 * time.Hour
	queue.BackoffFreesGroup = true
	report, err := reportKind.Message("")
	if err != nil {
		return err
	}
	hourly := bourse.Schedule{Name: "mail-report", Every: time.Hour, CatchUp: bourse.CatchUpAll, Message: report}
	if _, err := s.broker.Reconcile(ctx, bourse.ReconcileOptions{Prune: true, PrunePrefix: serviceQueue}, queue, hourly); err != nil {
		return err
	}
	jobs := bourse.Mux(
		welcomeKind.Handle(s.welcome), tipsKind.Handle(s.finish), trialKind.Handle(durable.Handler(s.trial)),
		resizeKind.Handle(bourse.WithResult(resize)), albumKind.Handle(s.finish), reportKind.Handle(s.report),
	)
	for name, handler := range map[string]bourse.Handler{serviceQueue: jobs, bourse.ParkingQueue: s.takeDeadLetter} {
		s.running.Go(func() {
			s.expect("Work on "+name, s.broker.Work(ctx, name, handler, bourse.WorkOptions{Concurrency: 8, Timeout: time.Minute}))
		})
	}
	s.paced(ctx, func(call int) { s.expect("a sign-up", s.signUp(ctx, call)) })
	return nil
}

func (s service) signUp(ctx context.Context, call int) error {
	domain := "@example.com"
	switch call % 25 {
	case 1:
		domain = downDomain
	case 2:
		domain = unknownDomain
	}
	user := fmt.Sprint(s.Process, ".", call)
	m := bourse.Message{ID: user + domain, GroupID: fmt.Sprint("tenant", s.Process+call%10)}
	if _, err := welcomeKind.With(m).Enqueue(ctx, s.broker, m.ID); err != nil {
		return err
	}
	s.emit(history.Event{Kind: history.Submitted, Name: m.ID})
	switch call % 4 {
	case 0:
		return s.startAlbum(ctx, "album"+user)
	case 1: // nobody pays, so the job times out
		return s.startTrial(ctx, "trial"+user)
	case 2:
		if err := s.startTrial(ctx, "trial"+user); err != nil {
			return err
		}
		return durable.Signal(ctx, s.broker, serviceQueue, "trial"+user, "paid", true)
	}
	return nil
}

func (s service) startAlbum(ctx context.Context, name string) error {
	_, err := flow.Start(ctx, s.broker, flow.Flow{ID: name, Steps: []flow.Step{
		flow.NewStep("small", resizeKind, name),
		flow.NewStep("large", resizeKind, name),
		flow.NewStep("publish", albumKind, name, "small", "large"),
	}})
	if err == nil {
		s.emit(history.Event{Kind: history.Submitted, Name: name})
	}
	return err
}

func (s service) startTrial(ctx context.Context, name string) error {
	_, err := trialKind.With(bourse.Message{ID: name}).Enqueue(ctx, s.broker, name)
	if err == nil {
		s.emit(history.Event{Kind: history.Submitted, Name: name})
	}
	return err
}

func (s service) welcome(ctx context.Context, address string, d *bourse.Delivery) error {
	switch {
	case strings.HasSuffix(address, downDomain):
		return fmt.Errorf("mail to %s: connection refused", address)
	case strings.HasSuffix(address, unknownDomain):
		return bourse.Reject(errors.New("no such mailbox"))
	}
	next, err := tipsKind.Message(address)
	if err != nil {
		return err
	}
	return d.AckAndPublish(ctx, next)
}

func (s service) trial(ctx context.Context, r *durable.Run, name string) error {
	_, err := durable.Step(ctx, r, "contract", func(context.Context) ([]byte, error) { return sizedBody(name, 2000), nil })
	if err != nil {
		return err
	}
	if _, err := durable.Await[bool](ctx, r, "paid", 72*time.Hour); err != nil && !errors.Is(err, durable.ErrTimeout) {
		return err
	}
	if err := durable.Sleep(ctx, r, "cool-off", 24*time.Hour); err != nil {
		return err
	}
	return s.finish(ctx, name, nil)
}

func resize(_ context.Context, name string, _ *bourse.Delivery) ([]byte, error) {
	return sizedBody(name, 500), nil
}

func (s service) finish(_ context.Context, name string, _ *bourse.Delivery) error {
	s.emit(history.Event{Kind: history.Finishes, Name: name})
	return nil
}

func (s service) report(_ context.Context, _ string, d *bourse.Delivery) error {
	s.emit(history.Event{Kind: history.ScheduleRan, Name: strings.Clone(d.ID)})
	return nil
}

func (s service) takeDeadLetter(ctx context.Context, d *bourse.Delivery) error {
	if !strings.HasSuffix(d.ID, downDomain) && !strings.HasSuffix(d.ID, unknownDomain) {
		s.wrongf("I39 the sound job %s has died", d.ID)
	}
	return s.finish(ctx, strings.Clone(d.ID), d)
}
