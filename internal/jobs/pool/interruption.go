package pool

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/model"
)

// Closing a consumer requeues its deliveries, but the queue cannot tell which of them a handler had started. So in a queue with a history,
// a Work that stops releases those itself just before, and the queue records each as an interrupted attempt.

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

// interruptedJobs returns the jobs with a history whose handlers still run or have been stopped, in the order of their delivery.
func (w *Work) interruptedJobs() []*Unacked {
	w.mu.Lock()
	all := slices.Clone(w.stoppedJobs)
	for _, h := range w.running {
		all = append(all, h.unacked)
	}
	w.mu.Unlock()
	all = slices.DeleteFunc(all, func(u *Unacked) bool { return u.Consumer.Err() != nil || !u.keepsHistory() })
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
		u.releaseInterrupted(model.Unsent) // like the closing of its consumer, this does not clear a suspect
	}
}

// ReleaseInterrupted must follow Drain, and precede the closing of the backend. It gives up after returnTimeout, since a queue may be out
// of reach.
func (ws *Workers) ReleaseInterrupted() {
	works := slices.DeleteFunc(ws.current(), func(w *Work) bool { return len(w.interruptedJobs()) == 0 })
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
