package flowtest

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
)

// Run is a number of graphs and their journal. Other processes get it as JSON.
type Run struct {
	Dir    string // of the journal; it must exist
	Seed   uint64
	Graphs int

	// Pause is the interval at which the application polls. The default is short, which is costly while hours pass in virtual time.
	Pause time.Duration
	// Admit, if set, returns when a graph may be submitted, or when ctx has ended.
	Admit func(ctx context.Context, graph int) `json:"-"`
	// Dead, if set, reports whether the process counts as killed although its goroutines still run. It then records nothing.
	Dead func() bool `json:"-"`

	graphs sync.Map // by number
}

const (
	handlers     = 8
	submitters   = 6 // also the number of flows that one process runs at once
	defaultPause = 20 * time.Millisecond
)

func (r *Run) graph(number int) *graph {
	g, ok := r.graphs.Load(number)
	if !ok {
		g, _ = r.graphs.LoadOrStore(number, drawGraph(r.Seed, number))
	}
	drawn, _ := g.(*graph) // the map holds nothing else
	return drawn
}

// repeat calls f until it returns true or ctx ends, and reports whether f has returned true.
func repeat(ctx context.Context, f func() bool) bool { return repeatEvery(ctx, defaultPause, f) }

func (r *Run) repeat(ctx context.Context, f func() bool) bool {
	return repeatEvery(ctx, r.pause(), f)
}

func (r *Run) pause() time.Duration { return cmp.Or(r.Pause, defaultPause) }

// stepOf returns the graph and the step of a job. The step is nil if the job is none.
func (r *Run) stepOf(m bourse.Message) (*graph, *step) {
	id, name, _ := flow.Of(m)
	number, err := strconv.Atoi(strings.TrimPrefix(id, idPrefix))
	g := r.graph(number)
	if err != nil {
		return g, nil
	}
	return g, g.byName[name]
}

func repeatEvery(ctx context.Context, pause time.Duration, f func() bool) bool {
	for ctx.Err() == nil {
		if f() {
			return true
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
		}
	}
	return false
}

func declarations() (all []bourse.Declaration) {
	for _, q := range Queues {
		all = append(all, q)
	}
	return all
}

// Serve starts the application on b, as process number part of parts. It continues from where the journal ends, and submits the graphs
// whose number modulo parts is part. stop returns when the application has ended.
func (r *Run) Serve(ctx context.Context, b *bourse.Broker, part, parts int) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	weights := map[string]int{}
	for _, q := range Queues {
		weights[q.Name] = 1
	}
	var all sync.WaitGroup
	all.Go(func() { // this goroutine and those that it starts end with ctx; stop waits for them
		if !r.repeat(ctx, func() bool { return b.Declare(ctx, declarations()...) == nil }) {
			return
		}
		all.Go(func() { r.submitAll(ctx, b, part, parts) })
		all.Go(func() { r.replayAll(ctx, b) })
		handle := func(ctx context.Context, d *bourse.Delivery) error { return r.handle(ctx, b, d) }
		r.repeat(ctx, func() bool { // it fails if it begins without a quorum
			return b.WorkQueues(ctx, weights, handle, bourse.WorkOptions{Concurrency: handlers}) == nil
		})
	})
	return func() { cancel(); all.Wait() }
}

// replayAll also replays the dead letters that no flow waits for. They run as plain jobs, and must change nothing in their flows.
func (r *Run) replayAll(ctx context.Context, b *bourse.Broker) {
	r.repeat(ctx, func() bool {
		if parked, err := b.QueueStatsContext(ctx, bourse.ParkingQueue); err == nil && parked.Ready > 0 {
			r.retryFirst(ctx, b)
			unattended := func(m *bourse.Browsed) bool { return !r.attend(ctx, b, m) }
			all := bourse.ReplayOptions{Filter: unattended, RunOrphans: true}
			_, _ = b.Replay(ctx, bourse.ParkingQueue, all) // the next round repeats it
		}
		return false
	})
}

// retryFirst retries the flow of the first dead letter, if that flow waits for it. The Replay that follows races with the retry.
func (r *Run) retryFirst(ctx context.Context, b *bourse.Broker) {
	for m, err := range b.Browse(ctx, bourse.ParkingQueue, bourse.BrowseOptions{Limit: 1}) {
		if err != nil {
			return
		}
		if g, _ := r.stepOf(m.Message); g.policy == flow.WaitForReplay && !g.stops && g.victim == nil {
			_ = flow.Retry(ctx, b, g.id) // after an error the Replay moves it
		}
	}
}

func (r *Run) submitAll(ctx context.Context, b *bourse.Broker, part, parts int) {
	last := map[int]eventKind{}
	for _, e := range r.events(flowsFile) {
		if e.Kind != wrong {
			last[e.Graph] = e.Kind
		}
	}
	left := make(chan int, r.Graphs)
	for number := part; number < r.Graphs; number += parts {
		if last[number] != ended {
			left <- number
		}
	}
	close(left)
	var all sync.WaitGroup
	for range submitters {
		all.Go(func() { // ends with the graphs or with ctx
			for number := range left {
				if r.Admit != nil {
					r.Admit(ctx, number)
				}
				if ctx.Err() != nil {
					return
				}
				g := r.graph(number)
				if last[number] != submitted && last[number] != refused { // a confirmed flow is not repeated, which would hide its loss
					r.repeat(ctx, func() bool { return r.submit(ctx, b, g) })
				}
				r.repeat(ctx, func() bool { return r.await(ctx, b, g) })
			}
		})
	}
	all.Wait()
	if ctx.Err() == nil {
		must(os.WriteFile(r.finishedFile(part), nil, 0o600))
	}
}

// impossible reports whether err is one that no crash and no failover explains.
func impossible(err error) bool {
	if errors.Is(err, bourse.ErrStorage) && strings.Contains(err.Error(), "the node has failed") { // the program is about to restart
		return false
	}
	return errors.Is(err, bourse.ErrInvalid) || errors.Is(err, bourse.ErrNotFound) ||
		errors.Is(err, bourse.ErrQueueGone) || errors.Is(err, bourse.ErrStorage) || errors.Is(err, bourse.ErrTooMany)
}

// submit returns false if it has to be repeated.
func (r *Run) submit(ctx context.Context, b *bourse.Broker, g *graph) bool {
	r.record(flowsFile, event{Kind: submitting, Graph: g.number})
	err := g.start(ctx, b)
	if err == nil && g.number%7 == 0 { // as a caller does that has lost the response
		err = g.start(ctx, b)
	}
	switch {
	case err == nil:
		r.record(flowsFile, event{Kind: submitted, Graph: g.number})
	case errors.Is(err, bourse.ErrPrecondition):
		if status, failed := flow.Get(ctx, b, g.id); failed != nil || status.Open || !g.stops {
			return r.retryOrRecord(g, err)
		}
		r.record(flowsFile, event{Kind: refused, Graph: g.number})
	default:
		return r.retryOrRecord(g, err)
	}
	return true
}

// retryOrRecord returns false if a failed submission is to be repeated.
func (r *Run) retryOrRecord(g *graph, err error) bool {
	final := !errors.Is(err, bourse.ErrUnknownOutcome) && (impossible(err) || errors.Is(err, bourse.ErrPrecondition) && !g.stops)
	if final {
		r.recordError(g.number, "%v", err)
	}
	return final
}

func (g *graph) start(ctx context.Context, b *bourse.Broker) error {
	f := g.settings()
	if !g.batch {
		f.Steps = g.flowSteps(g.submitted)
		_, err := flow.Start(ctx, b, f)
		return err
	}
	batch, err := flow.NewBatch(b, f)
	for i := 0; i < len(g.submitted) && err == nil; i++ {
		err = batch.Add(ctx, g.job(g.submitted[i]))
		if err == nil && i%100 == 10 { // so jobs end while the batch is open
			err = batch.Flush(ctx)
		}
	}
	if err != nil {
		return err
	}
	return batch.Close(ctx)
}

func (r *Run) await(ctx context.Context, b *bourse.Broker, g *graph) bool {
	status, err := flow.Wait(ctx, b, g.id)
	if impossible(err) {
		r.recordError(g.number, "%v", err)
	} else if err != nil || g.resumes() && status.State == flow.Failed {
		return false
	}
	r.record(flowsFile, event{Kind: ended, Graph: g.number, Text: string(status.State)})
	return true
}

var errPlanned = errors.New("as planned")

func (r *Run) handle(ctx context.Context, b *bourse.Broker, d *bourse.Delivery) error {
	g, s := r.stepOf(d.Message)
	if s == nil {
		r.recordError(g.number, "the job %q is no step", d.ID)
		return nil
	}
	number, name := g.number, s.name
	e := event{Kind: began, Graph: number, Step: name, Attempt: rand.Text()[:12], Delivery: d.Deliveries}
	for _, death := range d.Deaths {
		e.Deaths += death.Count
	}
	r.record(stepsFile, e)
	if args, err := kindIn(s.queue).Decode(d.Message); err != nil || args != g.args(s) || d.Queue != s.queue {
		r.recordError(number, "%s came from %s with the body %.50q: %v", name, d.Queue, d.Body, err)
	}
	var err error
	e.Saw, err = readResults(ctx, b, d, s)
	if err == nil {
		err = g.act(ctx, b, d, s)
	}
	if impossible(err) {
		r.recordError(number, "%s: %v", name, err)
	} else if errors.Is(err, bourse.ErrDiskFull) { // without a backoff the step would spin until there is room
		return bourse.RetryAfter(err, r.pause())
	} else if err != nil {
		return err
	}
	if s.lingers {
		r.linger(ctx)
	}
	if e.Deaths < s.deaths {
		e.Kind = rejecting
		r.record(stepsFile, e)
		return bourse.Reject(errPlanned)
	}
	e.Kind = acking
	r.record(stepsFile, e)
	return d.SetResult(fmt.Appendf(nil, "%q", e.Attempt))
}

func readResults(ctx context.Context, b *bourse.Broker, d *bourse.Delivery, s *step) (map[string]string, error) {
	saw, err := flow.Results[string](ctx, b, d)
	if err != nil || s.parent == nil {
		return saw, err
	}
	saw[s.parent.name], err = flow.Result[string](ctx, b, d, s.parent.name)
	if errors.Is(err, flow.ErrNoResult) {
		return saw, nil
	}
	return saw, err
}

func (g *graph) act(ctx context.Context, b *bourse.Broker, d *bourse.Delivery, s *step) error {
	if s.failsOnce && d.Failures == 0 {
		return errPlanned
	}
	// flow.Add is refused for a step that has ended. If it is wrongly refused for another step, the oracle reports the added steps as
	// missing. In a flow that is resumed, a late ack counts, so the step must not succeed without them.
	if err := flow.Add(ctx, b, d, g.flowSteps(s.adds)...); err != nil && (g.resumes() || !errors.Is(err, bourse.ErrPrecondition)) {
		return err
	}
	if !s.cancels {
		return nil
	}
	if err := flow.Cancel(ctx, b, g.id); err != nil && !aborted(ctx) { // the cancel ends ctx, too
		return err
	}
	return nil
}
