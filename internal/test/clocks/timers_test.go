package clocks

import (
	"context"
	"errors"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/flow"
	"github.com/boursemq/bourse/internal/test/inspect"
)

// length is that of every timer. It outlasts each history, and an error of hours does not end it.
const length = 23 * time.Hour

// A timer is a subject that ends once.
type timer struct {
	queue bourse.Queue // its name is q
	begin func(w *world)
	ended func(w *world) bool

	timeOfDay  bool
	perProcess bool // it does not outlast its process
}

var job = bourse.Kind[int]{Name: "job", Queue: "q"}

func isReady(w *world) bool { return w.stats().Ready > 0 }

func isEmpty(w *world) bool { return w.stats().Ready == 0 }

func publishOne(w *world) { w.publish(bourse.Message{ID: "one"}) }

// finishOne publishes a message and acks it.
func finishOne(w *world) {
	w.publish(bourse.Message{ID: "one", GroupID: "group"})
	require.NoError(w, w.get().AckSync(ctx))
}

func inbox(w *world) *bourse.Inbox {
	i, err := w.b.InboxContext(ctx, "q")
	require.NoError(w, err)
	return i
}

// allowsDelivery reports whether the rate limits let a new message through.
func allowsDelivery(w *world) bool {
	w.publish(bourse.Message{GroupID: "group"})
	_, err := w.b.Get(ctx, "q")
	return err == nil
}

// suspendOne runs a durable job until wait has suspended it.
func suspendOne(w *world, wait func(context.Context, *durable.Run) error) {
	_, err := job.Enqueue(ctx, w.b, 1)
	require.NoError(w, err)
	working, stop := context.WithCancel(ctx)
	handler := durable.Handler(func(ctx context.Context, r *durable.Run, _ int) error {
		defer stop()
		return wait(ctx, r)
	})
	require.NoError(w, w.b.Work(working, "q", bourse.Mux(job.Handle(handler)), bourse.WorkOptions{}))
}

func startFlow(w *world, f flow.Flow, j bourse.Kind[int]) {
	f.ID = "flow"
	f.Steps = []flow.Step{flow.NewStep("step", j, 1)}
	_, err := flow.Start(ctx, w.b, f)
	require.NoError(w, err)
}

var timers = map[string]timer{
	"Delay": {begin: func(w *world) { w.publish(bourse.Message{Delay: length}) }, ended: isReady},
	"DeliverAt": {timeOfDay: true, ended: isReady, begin: func(w *world) {
		w.publish(bourse.Message{DeliverAt: w.now().Add(length)})
	}},
	"Reschedule": {timeOfDay: true, ended: isReady, begin: func(w *world) {
		publishOne(w)
		require.NoError(w, w.b.Reschedule(ctx, "q", "one", w.now().Add(length)))
	}},
	"Message.TTL": {begin: func(w *world) { w.publish(bourse.Message{TTL: length}) }, ended: isEmpty},
	"Queue.TTL":   {queue: bourse.Queue{TTL: length}, begin: publishOne, ended: isEmpty},
	"backoff": {queue: bourse.Queue{Retry: bourse.Backoff{Min: length, Max: length}}, ended: isReady, begin: func(w *world) {
		publishOne(w)
		require.NoError(w, w.get().Nack())
		w.declare(bourse.Exchange{Name: "fsync"}) // a power cut may lose a nack
	}},
	"AckDeadline": {
		queue: bourse.Queue{AckDeadline: length}, perProcess: true,
		begin: func(w *world) {
			publishOne(w)
			w.get()
		},
		ended: func(w *world) bool { return w.stats().Unacked == 0 },
	},
	"Dedup.Window": {queue: bourse.Queue{Dedup: bourse.Dedup{Window: length}}, begin: finishOne, ended: func(w *world) bool {
		publishOne(w)
		return isReady(w)
	}},
	"Inbox.Window": {
		queue: bourse.Queue{Inbox: bourse.InboxMemory{Window: length}},
		begin: func(w *world) {
			publishOne(w)
			require.NoError(w, inbox(w).Done(ctx, w.get()))
		},
		ended: func(w *world) bool {
			publishOne(w)
			d := w.get()
			seen, err := inbox(w).Seen(ctx, d)
			require.NoError(w, errors.Join(err, d.Ack()))
			return !seen
		},
	},
	"Status.Window": {queue: bourse.Queue{Status: bourse.StatusMemory{Window: length}}, begin: finishOne, ended: func(w *world) bool {
		_, err := w.b.Status(ctx, "q", "one")
		return errors.Is(err, bourse.ErrNotFound)
	}},
	"History.Window": {queue: bourse.Queue{History: bourse.History{Window: length}}, begin: finishOne, ended: func(w *world) bool {
		_, err := w.b.Job(ctx, "q", "one")
		return errors.Is(err, bourse.ErrNotFound)
	}},
	"Rate":      {queue: bourse.Queue{Rate: bourse.Rate{Deliveries: 1, Per: length}}, begin: finishOne, ended: allowsDelivery},
	"GroupRate": {queue: bourse.Queue{GroupRate: bourse.Rate{Deliveries: 1, Per: length}}, begin: finishOne, ended: allowsDelivery},
	"Expires": {queue: bourse.Queue{Expires: length}, begin: publishOne, ended: func(w *world) bool {
		_, exists := inspect.QueueStats(w, w.b, "q")
		return !exists
	}},
	"durable.Sleep": {ended: isReady, begin: func(w *world) {
		suspendOne(w, func(ctx context.Context, r *durable.Run) error { return durable.Sleep(ctx, r, "sleep", length) })
	}},
	"durable.Await": {queue: bourse.Queue{Status: bourse.StatusMemory{Window: time.Hour}}, ended: isReady, begin: func(w *world) {
		suspendOne(w, func(ctx context.Context, r *durable.Run) error {
			_, err := durable.Await[bool](ctx, r, "signal", length)
			return err
		})
	}},
	"delay of a step": {begin: func(w *world) { startFlow(w, flow.Flow{}, job.With(bourse.Message{Delay: length})) }, ended: isReady},
	"Flow.Timeout":    {begin: func(w *world) { startFlow(w, flow.Flow{Timeout: length}, job) }, ended: isEmpty},
	"Flow.Retention": {
		begin: func(w *world) {
			startFlow(w, flow.Flow{Retention: length}, job)
			require.NoError(w, w.get().AckSync(ctx))
		},
		ended: func(w *world) bool {
			_, err := flow.Get(ctx, w.b, "flow")
			return errors.Is(err, bourse.ErrNotFound)
		},
	},
}

func (s timer) check(w *world, h history) {
	if s.timeOfDay && h.begins == whileWrong && h.wrongBy < -bourse.MaxDelay {
		w.setWrongBy(h.wrongBy)
		w.start()
		var invalid *bourse.InvalidError
		require.ErrorAs(w, w.b.Publish(ctx, bourse.Message{DeliverAt: w.now()}), &invalid, "the caller learns that it is too far ahead")
		return
	}
	s.queue.Name = "q"
	if s.perProcess {
		s.checkInOneProcess(w, h)
		return
	}
	e := h.live(w, func() {
		w.declare(s.queue)
		s.begin(w)
	})
	early, late := h.tolerance()
	if s.timeOfDay {
		early, late = 0, 0
		if h.sawWrongClock() && h.wrongBy >= length-e.corrected.Sub(e.began) { // exemption 1
			early = h.wrongBy
		}
	}
	s.judge(w, e.began.Add(length-early), e.began.Add(length+late))
}

// checkInOneProcess begins the timer after the boots of the history, and lets it meet the steps in that process.
func (s timer) checkInOneProcess(w *world, h history) {
	if h.cause == firstBoot || h.cause == reboot {
		h.live(w, func() {})
	} else {
		w.start()
	}
	w.declare(s.queue)
	due := w.now().Add(length)
	s.begin(w)
	w.pass(wrongFor)
	if h.cause == suspend {
		w.clock.suspended.Add(int64(h.wrongBy))
		due = due.Add(h.wrongBy) // exemption 5
	} else {
		w.setWrongBy(h.wrongBy)
	}
	w.pass(wrongFor)
	w.setWrongBy(0)
	s.judge(w, due, due)
}

// judge checks that the timer ends between two true times.
func (s timer) judge(w *world, earliest, latest time.Time) {
	if justBefore := earliest.Add(-time.Second); justBefore.After(w.now()) {
		w.passUntil(justBefore)
		require.False(w, s.ended(w), "it has ended early")
	}
	w.passUntil(latest.Add(maxLateness))
	require.True(w, s.ended(w), "it is late")
}
