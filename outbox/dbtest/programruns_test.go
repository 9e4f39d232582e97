package dbtest_test

// Goal: a durable program has the effects that it would have as ordinary Go code. Method: each drawn program runs straight through, and
// again with a restart of its broker after every commit and with pruning at drawn times. programs_test.go has the expected effects.

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/durable"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/outbox"
	"github.com/boursemq/bourse/storage"
)

var programs = flag.Int("programs", 0, "how many durable programs to draw; 0: the size of the tier")

func TestDrawnProgramsHaveTheEffectsOfOrdinaryCode(t *testing.T) {
	count := testenv.Size(6, 300)
	if *programs > 0 {
		count = *programs
	}
	first := uint64(testenv.Seed())
	onEach(t, func(t *testing.T, in *instance) {
		for seed := first; seed < first+uint64(count); seed++ {
			random := rand.New(rand.NewPCG(seed, 0))
			p := drawProgram(random)
			for _, rough := range []bool{false, true} {
				r := &programRun{instance: in, program: p, random: random, rough: rough}
				r.about = fmt.Sprintf("with restarts and pruning: %t; replay in outbox/dbtest: BOURSE_TEST_SEED=%d go test -programs 1 "+
					"-run DrawnPrograms -databases %s", rough, seed, in.data.Name)
				require.Equal(t, p.effects(), r.play(), "the effects differ %s", r.about)
			}
		}
	})
}

var (
	drawn       = bourse.Kind[int]{Name: "drawn", Queue: "drawn"} // its argument is the generation
	errDeclined = errors.New("declined")
	errRestart  = errors.New("restart")
)

// A programRun is one run of a program, on a broker of its own.
type programRun struct {
	*instance
	program
	random *rand.Rand
	rough  bool
	about  string

	disk    storage.MemFS
	clock   *bourse.TestClock
	passed  map[string]bool // the events that happen only once
	waiting *call           // what has suspended the job
	effects []string

	justDeclined bool // the last call before any Version was a step whose error is handled
}

func (r *programRun) play() (effects []string) {
	r.exec("DELETE FROM bourse_outbox_once")
	r.exec("DELETE FROM bourse_outbox_runs")
	r.clock = brokertest.NewClock()
	r.passed = map[string]bool{}
	r.open()
	defer func() { require.NoError(r.t, r.b.Close()) }()
	r.declare(bourse.Queue{Name: "drawn", MaxRetries: bourse.NoLimit, Dedup: untilDone, Status: bourse.StatusMemory{Window: time.Hour}},
		bourse.Queue{Name: "unique", MaxRetries: bourse.NoLimit, Dedup: untilStarted})
	m, err := drawn.With(bourse.Message{ID: "job"}).Message(0)
	require.NoError(r.t, err)
	r.flush(m)
	for deliveries := 0; !r.deliver(); deliveries++ {
		require.Less(r.t, deliveries, 5000, "the job does not end %s", r.about)
	}
	r.playUniqueJobs()
	return r.effects
}

func (r *programRun) open() {
	b, err := bourse.NewBroker(r.t.Context(), bourse.Options{Engine: brokertest.OnFS(r.t, &r.disk), Clock: r.clock})
	require.NoError(r.t, err)
	r.instance = r.with(b, outbox.Options{})
}

func (r *programRun) restart() {
	require.NoError(r.t, r.b.Close())
	r.open()
}

func (r *programRun) flush(m bourse.Message) {
	r.commit(m)
	stop := r.run()
	require.NoError(r.t, r.box.Flush(r.t.Context()))
	require.NoError(r.t, stop())
}

func (r *programRun) get(queue string) *bourse.Delivery {
	brokertest.Barrier(r.t, r.b, r.clock)
	d, err := r.b.Get(r.t.Context(), queue)
	require.NoError(r.t, err, r.about)
	return d
}

// firstTime reports whether an event happens for the first time.
func (r *programRun) firstTime(event string) bool {
	first := !r.passed[event]
	r.passed[event] = true
	return first
}

// mayRestart ends the handler, as the end of its process would.
func (r *programRun) mayRestart(point string) {
	if r.rough && r.firstTime(point) {
		panic(errRestart)
	}
}

// deliver runs the handler once, and reports whether the job is done.
func (r *programRun) deliver() (done bool) {
	d := r.get("drawn")
	r.waiting = nil
	err := r.callHandler(d)
	switch {
	case errors.Is(err, errRestart):
	case d.Suspended():
	case errors.Is(err, errPlanned):
		require.NoError(r.t, d.Nack())
	default:
		require.NoError(r.t, err, "the handler fails %s", r.about)
		require.NoError(r.t, d.AckSync(r.t.Context()))
		return true
	}
	if r.rough {
		r.restart()
	}
	if r.waiting != nil {
		r.wake(*r.waiting)
	}
	return false
}

func (r *programRun) callHandler(d *bourse.Delivery) (err error) {
	defer func() {
		p := recover()
		if cause, _ := p.(error); errors.Is(cause, errRestart) {
			err = cause
		} else if p != nil {
			panic(p)
		}
	}()
	r.tap.on(anything, func() error { // so that pruning can come between any two records
		r.clock.Advance(time.Microsecond)
		return nil
	})
	defer r.tap.off()
	return bourse.Mux(drawn.Handle(durable.Handler(r.handle)))(r.t.Context(), d)
}

func (r *programRun) handle(ctx context.Context, run *durable.Run, generation int) error {
	r.justDeclined = false
	err := walk(r.calls, "", func(c call) (bool, error) {
		then, err := r.do(ctx, run, generation, c)
		if errors.Is(err, durable.ErrSuspended) {
			r.waiting = &c
		}
		return then, err
	})
	if err != nil || generation == r.generations-1 {
		return err
	}
	return durable.Continue(ctx, run, generation+1)
}

func (r *programRun) do(ctx context.Context, run *durable.Run, generation int, c call) (then bool, err error) {
	id := effectOf(generation, c.name)
	switch c.kind {
	case sleepCall:
		r.justDeclined = false
		return true, durable.Sleep(ctx, run, c.name, c.wait)
	case versionCall:
		version, err := durable.Version(ctx, run, c.name, 1)
		if !r.justDeclined { // Version has no effect, so it stores no failure, and a restart may try that step again
			r.mayRestart("after " + id)
		}
		return version == 1, err
	case awaitCall:
		_, err = durable.Await[int64](ctx, run, c.name, c.wait)
	case awaitAnyCall:
		_, _, err = durable.AwaitAny[int64](ctx, run, c.name, c.wait, "yes", "no")
	default:
		err = r.step(ctx, run, generation, c)
	}
	if errors.Is(err, errPlanned) && c.fault == reported {
		if err := r.step(ctx, run, generation, call{name: "report-" + c.name, once: c.once}); err != nil {
			return false, err
		}
	}
	r.justDeclined = errors.Is(err, errDeclined)
	if r.justDeclined || errors.Is(err, durable.ErrTimeout) {
		return false, nil
	}
	return true, err
}

func (r *programRun) step(ctx context.Context, run *durable.Run, generation int, c call) error {
	id := effectOf(generation, c.name)
	_, err := durable.Step(ctx, run, c.name, func(ctx context.Context) (int, error) {
		r.mayRestart("before " + id) // the failures of earlier steps have just been committed
		effect := func(*sql.Tx) error {
			failure := map[fault]error{declined: errDeclined, rejected: bourse.Reject(errDeclined), flaky: errPlanned, reported: errPlanned}
			if err := failure[c.fault]; err != nil && r.firstTime("fault of "+id) {
				return err
			}
			r.effects = append(r.effects, id)
			return nil
		}
		if !c.once {
			return 0, effect(nil)
		}
		if err := r.box.Once(ctx, run.Delivery(), effect); err != nil {
			return 0, err
		}
		r.mayRestart("after the Once of " + id)
		if c.fault == lateFail && r.firstTime("fault of "+id) {
			return 0, errPlanned
		}
		return 0, nil
	})
	if err == nil {
		r.mayRestart("after " + id)
	}
	return err
}

// wake lets the time of a sleep or a wait pass, or most of that before a signal.
func (r *programRun) wake(c call) {
	end := r.clock.Now().Add(c.wait)
	signalled := c.signalled && c.kind != sleepCall
	if signalled {
		end = end.Add(-time.Minute)
	}
	if r.rough {
		r.pruneBefore(end)
	}
	r.clock.Advance(end.Sub(r.clock.Now()))
	if !signalled {
		return
	}
	name := c.name
	if c.kind == awaitAnyCall {
		name = pick(r.random, "yes", "no")
	}
	require.NoError(r.t, durable.Signal(r.t.Context(), r.b, "drawn", "job", name, end.UnixMicro()), r.about)
}

const allRecords = "(SELECT created FROM bourse_outbox_once UNION ALL SELECT created FROM bourse_outbox_runs) r"

// pruneBefore runs the relay at a drawn time before end, just after a record has become due for pruning.
func (r *programRun) pruneBefore(end time.Time) {
	var times []time.Time
	for _, created := range r.column("SELECT created FROM " + allRecords + " ORDER BY created") {
		micros, err := strconv.ParseInt(created, 10, 64)
		require.NoError(r.t, err)
		if due := time.UnixMicro(micros + 1).Add(outbox.DefaultRemember); due.Before(end) {
			times = append(times, due)
		}
	}
	if len(times) == 0 {
		return
	}
	r.clock.Advance(max(pick(r.random, times...).Sub(r.clock.Now()), 0))
	stop := r.run()
	due := fmt.Sprint("SELECT created FROM ", allRecords, " WHERE created < ", r.clock.Now().Add(-outbox.DefaultRemember).UnixMicro())
	r.until("it is pruned", func() bool { return len(r.column(due)) == 0 })
	require.NoError(r.t, stop())
}

// playUniqueJobs enqueues jobs with one ID. Each passes Once, is still running when the next one arrives, and then returns to the queue.
func (r *programRun) playUniqueJobs() {
	handle := func(d *bourse.Delivery) {
		if r.applies(d) {
			r.effects = append(r.effects, string(d.Body))
		}
	}
	r.flush(runOf("unique 0"))
	running := r.get("unique")
	handle(running)
	for i, fails := range r.returns[1:] {
		r.flush(runOf(fmt.Sprint("unique ", i+1)))
		next := r.get("unique")
		if fails {
			require.NoError(r.t, running.Nack())
		} else {
			require.NoError(r.t, running.Release(0))
		}
		again := r.get("unique")
		handle(again)
		require.NoError(r.t, again.Ack())
		handle(next)
		running = next
	}
}
