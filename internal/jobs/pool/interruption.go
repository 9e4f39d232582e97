package pool

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/model"
)

// Closing a consumer requeues its deliveries, but the queue cannot tell which of them a handler had started. So in a queue with a history,
// a Work that stops releases those itself just before, and the queue records each as an interrupted attempt. In any queue it nacks the
// jobs whose handlers have overrun their timeouts.

// lateFailures has the jobs whose handlers have failed after their timeouts, until they are settled. A stop may be what has freed such a
// handler, so its consumer must not close first.
type lateFailures struct {
	mu      sync.Mutex // guards pending; leaf lock
	pending map[*Unacked]chan struct{}
}

// begin must be called while the handler of u still counts as running, and settled after its settlement.
func (l *lateFailures) begin(u *Unacked) (settled func()) {
	done := make(chan struct{})
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.pending == nil {
		l.pending = map[*Unacked]chan struct{}{}
	}
	l.pending[u] = done
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.pending, u)
		close(done)
	}
}

// all returns a channel for each job, which is closed when it is settled.
func (l *lateFailures) all() map[*Unacked]chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.pending)
}

func (u *Unacked) keepsHistory() bool {
	queue := u.Consumer.Settings()
	return queue.KeepsHistory()
}

// releaseInterrupted releases u as an interrupted attempt, unless it has ended. After an error, closing the consumer requeues it.
func (u *Unacked) releaseInterrupted(note string) {
	if u.Check() == nil {
		_ = u.Send(context.Background(), &backend.Settlement{Verdict: model.SettleRelease, Note: note, Failure: model.WorkerStopped})
	}
}

// failOverrun nacks u, whose handler still runs, unless it has ended. After an error, closing the consumer requeues it.
func (w *Work) failOverrun(u *Unacked) {
	if u.Settle(model.SettleNack, -1, "the handler still ran when its worker stopped") == nil {
		w.Log.Warn("a job has failed, since its handler had overrun its timeout when the worker stopped", "queue", u.sub.name, "id", u.id,
			"cure", "pass the context to every call that blocks")
	}
}

// interruptedJobs returns the jobs that closing their consumers would misrepresent, in the order of their delivery.
func (w *Work) interruptedJobs() []*Unacked {
	w.mu.Lock()
	all := slices.Clone(w.stoppedJobs)
	for _, h := range w.running {
		all = append(all, h.unacked)
	}
	w.mu.Unlock()
	all = slices.DeleteFunc(all, func(u *Unacked) bool { return u.Consumer.Err() != nil || !u.keepsHistory() && !u.ctx.overran() })
	slices.SortFunc(all, func(a, b *Unacked) int { return cmp.Compare(a.Ticket.Tag, b.Ticket.Tag) })
	return all
}

// releaseInterrupted is called when the consumers of w are about to be closed, by the Work or by its broker.
func (w *Work) releaseInterrupted() {
	all := w.interruptedJobs()
	for _, u := range all {
		<-u.sub.stop() // or the queue would deliver the job to this Work again
	}
	w.releasing.Lock() // so that neither caller goes on to close while the other has a release under way
	defer w.releasing.Unlock()
	for _, u := range all {
		if u.ctx.overran() {
			w.failOverrun(u)
		} else if w.lateFailures.all()[u] == nil {
			u.releaseInterrupted(model.Unsent) // like the closing of its consumer, this does not clear a suspect
		}
	}
	for _, settled := range w.lateFailures.all() {
		<-settled
	}
}

// ReleaseInterrupted must follow Drain, and precede the closing of the backend. It gives up after returnTimeout, since a queue may be out
// of reach.
func (ws *Workers) ReleaseInterrupted() {
	works := slices.DeleteFunc(ws.current(), func(w *Work) bool { return len(w.interruptedJobs())+len(w.lateFailures.all()) == 0 })
	if len(works) == 0 {
		return
	}
	var releasing sync.WaitGroup
	for _, w := range works {
		releasing.Go(w.releaseInterrupted) // ends with the backend at the latest
	}
	over, end := context.WithCancel(context.Background())
	defer end()
	go func() { // likewise
		releasing.Wait()
		end()
	}()
	defer clock.New(nil, ws.Log).AfterFunc(returnTimeout, end)() // the broker's own clock may stand still
	<-over.Done()
}
