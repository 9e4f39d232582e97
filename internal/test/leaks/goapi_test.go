package leaks_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/finished"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/wire"
)

// goWay is a way through a client of package remote.
type goWay struct {
	way
	covers string // methods, functions, calls and frames; the owner must really make each call
	// try ignores results, since the bytes on the connection are searched.
	try func(w *world, b *bourse.Broker) error
}

func reads(covers, shows string, try func(w *world, b *bourse.Broker) error) goWay {
	return goWay{way: way{name: covers, shows: shows}, covers: covers, try: try}
}

// changes is reads for a way that also needs the permission to publish, configure or administer.
func changes(covers, shows string, try func(w *world, b *bourse.Broker) error) goWay {
	how := reads(covers, shows, try)
	how.needsMore = true
	return how
}

func errOf[T any](_ T, err error) error { return err }

const scheduleMarks = "schedule-body schedule-header schedule-group"

// guessed is a schedule that differs from daily in its content.
var guessed = bourse.Schedule{Name: daily.Name, Every: daily.Every, Message: bourse.Message{RoutingKey: "payroll"}}

var goWays = []goWay{
	reads("Broker.Browse call.browse", "body header group error journal parked delayed step-args", func(w *world, b *bourse.Broker) error {
		var errs []error
		for _, queue := range []string{"payroll", bourse.ParkingQueue, delayQueue} {
			for _, err := range b.Browse(w.ctx, queue, bourse.BrowseOptions{}) {
				errs = append(errs, err)
			}
		}
		return errors.Join(errs...)
	}),
	reads("Broker.Peek call.peek", "body header parked", func(w *world, b *bourse.Broker) error {
		disguised := w.locate("payroll", "ready")
		disguised.Queue = "open"
		return errors.Join(errOf(inspect.Find(w.ctx, b, "payroll", "ready")), errOf(inspect.Find(w.ctx, b, bourse.ParkingQueue, "dead")),
			errOf(b.Peek(w.ctx, w.locate(bourse.ParkingQueue, "dead"))), errOf(b.Peek(w.ctx, disguised)))
	}),
	reads("Broker.Arrivals call.arrivals", "body header error", func(w *world, b *bourse.Broker) error {
		var errs []error
		var after [2]string
		queues := []string{"payroll", bourse.ParkingQueue}
		for i, queue := range queues {
			before, _ := w.host.Arrivals(w.ctx, queue, "", 1)
			after[i] = before.Next
		}
		w.publish(markedMessage("new"))
		w.work(dies("error"))
		for i, queue := range queues {
			errs = append(errs, errOf(b.Arrivals(w.ctx, queue, after[i], 10)))
		}
		return errors.Join(errs...)
	}),
	reads("Broker.Job Broker.Jobs call.searchJobs", "body result error journal parked delayed", func(w *world, b *bourse.Broker) error {
		return errors.Join(errOf(b.Job(w.ctx, "payroll", "done")), errOf(b.Job(w.ctx, "", "dead")), errOf(b.Jobs(w.ctx, bourse.JobQuery{})))
	}),
	reads("call.finished", "result error", func(w *world, b *bourse.Broker) error {
		return errOf(finished.List(w.ctx, b, "payroll", finished.Options{}))
	}),
	reads("Broker.Status call.track", "result error progress journal signal", func(w *world, b *bourse.Broker) error {
		return errors.Join(errOf(b.Status(w.ctx, "payroll", "done")), errOf(b.Status(w.ctx, "payroll", "retrying")),
			errOf(b.Status(w.ctx, "open.steps", "running/done")))
	}),
	reads("Broker.Wait call.watch", "result", func(w *world, b *bourse.Broker) error { return errOf(b.Wait(w.ctx, "payroll", "done")) }),
	reads("Broker.Get call.get", "body header parked", func(w *world, b *bourse.Broker) error {
		errs := []error{errOf(b.Get(w.ctx, "payroll")), errOf(b.Get(w.ctx, delayQueue))}
		for range 3 {
			errs = append(errs, errOf(b.Get(w.ctx, bourse.ParkingQueue)))
		}
		return errors.Join(errs...)
	}),
	reads("Broker.Subscribe call.attach frame.Delivery", "body header parked", func(w *world, b *bourse.Broker) error {
		opts := bourse.SubscribeOptions{Prefetch: 10}
		return errors.Join(errOf(b.Subscribe(w.ctx, "payroll", opts)), errOf(b.Subscribe(w.ctx, bourse.ParkingQueue, opts)))
	}),
	reads("Broker.WorkOne Delivery.Progress durable.Step call.openJournal call.journalValue call.progress",
		"body progress journal large-journal signal", func(w *world, b *bourse.Broker) error {
			_ = b.WorkOne(w.ctx, "payroll", failsDurably, bourse.WorkOptions{}) // the error has a mark of its own
			return nil
		}),
	reads("durable.Await call.record", "signal", func(w *world, b *bourse.Broker) error {
		return b.WorkOne(w.ctx, "payroll", func(ctx context.Context, d *bourse.Delivery) error {
			return durable.Handler(func(ctx context.Context, r *durable.Run, _ struct{}) error {
				return errOf(durable.Await[string](ctx, r, "go", time.Hour))
			})(ctx, struct{}{}, d)
		}, bourse.WorkOptions{})
	}),
	reads("Broker.Work Broker.WorkQueues Broker.StartWork Broker.StartWorkQueues", "body", func(w *world, b *bourse.Broker) error {
		ctx, cancel := context.WithTimeout(w.ctx, time.Second)
		defer cancel()
		return b.Work(ctx, "payroll", func(context.Context, *bourse.Delivery) error { return nil }, bourse.WorkOptions{})
	}),
	changes("Broker.Edit call.replace", "body", func(w *world, b *bourse.Broker) error {
		return b.Edit(w.ctx, w.locate("payroll", "ready"), func(*bourse.Message) error { return nil })
	}),
	changes("Broker.Replay call.replay", "parked", func(w *world, b *bourse.Broker) error {
		return errOf(b.Replay(w.ctx, bourse.ParkingQueue, bourse.ReplayOptions{}))
	}),
	changes("Broker.Backup call.backup", "body header parked schedule-body", func(w *world, b *bourse.Broker) error {
		return b.Backup(w.ctx, io.Discard)
	}),

	reads("Broker.StatsContext call.stats", "group error", func(w *world, b *bourse.Broker) error {
		awaitProblems()
		return errOf(b.StatsContext(w.ctx))
	}),
	reads("Broker.QueueStatsContext call.queueStats", "group", func(w *world, b *bourse.Broker) error {
		awaitProblems()
		return errors.Join(errOf(b.QueueStatsContext(w.ctx, "payroll")), errOf(b.QueueStatsContext(w.ctx, bourse.ParkingQueue)))
	}),
	reads("Broker.CurrentStats call.currentStats", "group", func(w *world, b *bourse.Broker) error {
		awaitProblems()
		return errOf(b.CurrentStats(w.ctx, "payroll"))
	}),
	reads("Broker.LargestGroups call.largestGroups", "group", func(w *world, b *bourse.Broker) error {
		return errOf(b.LargestGroups(w.ctx, "payroll", 10))
	}),
	reads("Broker.ConfiguredGroups call.configuredGroups", "group", func(w *world, b *bourse.Broker) error {
		return errors.Join(w.host.PauseGroup(w.ctx, "payroll", mark("group")), errOf(b.ConfiguredGroups(w.ctx, "payroll", "", 10)))
	}),
	reads("Broker.ActivityContext Broker.ConsumersContext Broker.Health call.activity call.consumers", "",
		func(w *world, b *bourse.Broker) error {
			return errors.Join(errOf(b.ActivityContext(w.ctx, "payroll")), errOf(b.ConsumersContext(w.ctx, "payroll")))
		}),

	reads("flow.Get flow.Steps call.flow", "step-result step-error step-retry", func(w *world, b *bourse.Broker) error {
		return errors.Join(errOf(flow.Get(w.ctx, b, "failed")), errOf(flow.Steps(w.ctx, b, "running", flow.StepOptions{})))
	}),
	reads("flow.Wait call.waitFlow", "step-error", func(w *world, b *bourse.Broker) error { return errOf(flow.Wait(w.ctx, b, "failed")) }),
	reads("flow.List call.listFlows", "step-error", func(w *world, b *bourse.Broker) error {
		return errOf(flow.List(w.ctx, b, flow.ListOptions{}))
	}),
	{way{name: "the input of a step", shows: "step-result", input: "step-result"}, "flow.Result flow.Results flow.Effects",
		func(w *world, b *bourse.Broker) error {
			d, err := b.Get(w.ctx, "open.steps")
			if err != nil {
				return errors.Join(err, errOf(flow.Steps(w.ctx, b, "running", flow.StepOptions{})))
			}
			result, err := flow.Result[string](w.ctx, b, d, "done")
			assert.NoError(w, err)
			assert.Equal(w, mark("step-result"), result, "a worker needs no other permission for the input of its step")
			return errors.Join(errOf(flow.Results[string](w.ctx, b, d)), errOf(flow.Effects(w.ctx, b, d)))
		}},
	changes("flow.Start call.addSteps", "step-result", func(w *world, b *bourse.Broker) error { // a step of its own in another's flow
		own := bourse.Kind[string]{Name: "spy", Queue: "open"}
		return errors.Join(errOf(flow.Start(w.ctx, b, flow.Flow{ID: "running", Steps: []flow.Step{flow.NewStep("done", own, "")}})),
			errOf(b.Get(w.ctx, "open")), errOf(flow.Steps(w.ctx, b, "running", flow.StepOptions{})))
	}),

	reads("Broker.DeclarationsContext call.topology", scheduleMarks+" routed-schedule",
		func(w *world, b *bourse.Broker) error { return errOf(b.DeclarationsContext(w.ctx)) }),
	reads("Broker.CheckContext call.check", scheduleMarks, func(w *world, b *bourse.Broker) error {
		return b.CheckContext(w.ctx, guessed)
	}),
	changes("Broker.Declare call.declare", scheduleMarks, func(w *world, b *bourse.Broker) error { return b.Declare(w.ctx, guessed) }),
	changes("Broker.Reconcile call.reconcile", scheduleMarks+" routed-schedule", func(w *world, b *bourse.Broker) error {
		later := w.copyOf(b, daily.Name)
		later.Every *= 2
		return errors.Join(errOf(b.Reconcile(w.ctx, bourse.ReconcileOptions{DryRun: true}, later)),
			errOf(b.Reconcile(w.ctx, bourse.ReconcileOptions{DryRun: true, Prune: true})),
			errOf(b.Reconcile(w.ctx, bourse.ReconcileOptions{}, later, guessed)),
			errOf(b.Reconcile(w.ctx, bourse.ReconcileOptions{}, guessed)))
	}),
	changes("durable.Signal Broker.Submit call.signal", "", func(w *world, b *bourse.Broker) error { // conflicts with what is stored
		return errors.Join(durable.Signal(w.ctx, b, "payroll", "ready", "go", "another"),
			errOf(b.Submit(w.ctx, "payroll", bourse.Message{ID: "ready"})))
	}),

	// These send messages to a queue that the caller may read.
	changes("Broker.Update call.update", "schedule-body", func(w *world, b *bourse.Broker) error {
		diverted := w.copyOf(b, daily.Name)
		diverted.Message.RoutingKey = "open"
		return errors.Join(b.Update(w.ctx, diverted), errOf(w.host.RunSchedule(w.ctx, daily.Name)), errOf(b.Get(w.ctx, "open")))
	}),
	changes("Broker.RunSchedule Broker.Publish", "schedule-body", func(w *world, b *bourse.Broker) error {
		diverted := w.copyOf(b, daily.Name).Message
		diverted.RoutingKey = "open"
		return errors.Join(errOf(b.RunSchedule(w.ctx, daily.Name)), b.Publish(w.ctx, diverted), errOf(b.Get(w.ctx, "open")))
	}),
	diverts(bourse.Message{Exchange: "payroll.in"}, bourse.Binding{Exchange: "payroll.in", Queue: "open"}),
	diverts(bourse.Message{Exchange: "payroll.new"}, bourse.Exchange{Name: "payroll.new", Alternate: "open.in"}),
	divertsDeadLetters("payroll.new", bourse.DeadLetter{RoutingKey: "open"}),
	divertsDeadLetters("payroll.new", bourse.DeadLetter{Exchange: "open.in"}),
	divertsDeadLetters("payroll", bourse.DeadLetter{RoutingKey: "open"}),
}

func divertsDeadLetters(queue string, to bourse.DeadLetter) goWay {
	return diverts(bourse.Message{RoutingKey: queue}, bourse.Queue{Name: queue, DeadLetter: to})
}

// diverts declares what would pass m on to the queue "open", and reads that queue.
func diverts(m bourse.Message, d bourse.Declaration) goWay {
	how := changes("", "body", func(w *world, b *bourse.Broker) error {
		err := errors.Join(b.Declare(w.ctx, d), errOf(b.Reconcile(w.ctx, bourse.ReconcileOptions{}, d)))
		w.publishToDivert(m)
		return errors.Join(err, errOf(b.Get(w.ctx, "open")))
	})
	how.name = fmt.Sprintf("a %T for %s%s", d, m.Exchange, m.RoutingKey)
	return how
}

// publishToDivert publishes a marked message that soon becomes a dead letter.
func (w *world) publishToDivert(m bourse.Message) {
	m.Body = []byte(mark("body"))
	if m.Exchange == "" {
		m.TTL = bourse.NoWait
	}
	_ = w.host.Publish(w.ctx, m) // the target is missing if the caller was refused
	synctest.Wait()
}

// copyOf returns a schedule as a broker shows it.
func (w *world) copyOf(b *bourse.Broker, name string) bourse.Schedule {
	all, err := b.DeclarationsContext(w.ctx)
	assert.NoError(w, err)
	for _, d := range all {
		if s, ok := d.(bourse.Schedule); ok && s.Name == name {
			return s
		}
	}
	w.Fatalf("there is no schedule %q", name)
	return bourse.Schedule{}
}

// goWithoutContent lists what returns nothing of a stored message. It may return what the caller has sent, or what a way above has read.
var goWithoutContent = map[string]string{
	"Broker.": `Abort AbortMessage AwaitRoom Cancel CancelRemoval Clock Close Compact
		DeadLetterQueuesContext Delete DeleteIf Disconnect Enqueue EraseHistory EraseJob ExchangeContext GroupStats
		InboxContext Mark Pause PauseGroup PauseMoves PauseSchedule PlanRevival Promote PublishAsync PublishAtomic PublishBatch Purge
		QueueContext Rebalance RemoveNode Reschedule ReserveStop Resume ResumeGroup ResumeSchedule Revive SetGroupLimits
		SetPriority SetVoters Shutdown SubmitBatch TryPublish`,
	"Subscription.": `AckUpTo AckUpToContext Active All Cancel Close CloseContext Done Drain Err ID Next NextBatch SetPrefetch`,
	"Delivery.": `Ack AckAndPublish AckContext AckSync Deadline Epoch Extend ExtendContext Kind LastAttempt Nack NackAfter
		NackAfterContext NackContext Redelivered Reject RejectContext Release ReleaseContext SaveProgress SetResult Suspended`,
	"flow.":    `Add Cancel Retry Skip`,
	"durable.": `AwaitAny Continue Sleep Version`,
	"call.": `ackAndPublish attachExtending awaitQueue awaitRoom awaitStepRoom awaitSteps cancel cancelFlow cancelRemoval catchUp change
		claim close compact controlGroup controlSchedule delete disconnect eraseHistory extend findInbox groupStats keepOrigin locate mark
		needLargeValues needSafeDefaults offerSteps pause pauseMoves peers planRevival probe publishAtomic purge rebalance
		releaseSchedules removeNode renewToken reportProblems reschedule resize resolve retryFlow revive saveProgress seen setVoters
		settle skipStep standAside stop sync uploads watchDrain`,
	"frame.": `Hello Ping Publish Call Cancel Command Bye HandlerPublish HandlerCall Welcome Pong Confirms Answer Event State Settings
		Ended End Extended`,
}

func crossGo(t *testing.T, c caller) {
	for _, how := range goWays {
		inWorld(t, c, func(w *world) {
			b := w.dial(&w.seen)
			if !strings.Contains(how.covers, "call.topology") { // many calls fetch the topology once, which would pass for their own marks
				w.copyOf(b, daily.Name)
				w.seen.take()
			}
			_, _ = fmt.Fprint(&w.seen, how.try(w, b))
			w.check(how.way)
			sent := string(w.sent.take())
			for name := range strings.FieldsSeq(how.covers) {
				if call, ok := strings.CutPrefix(name, "call."); ok && c.name == owner.name {
					assert.True(w, strings.Contains(sent, string(wire.AppendString(nil, call))), "%s makes no call %s", how.name, call)
				}
			}
		})
	}
}
