package clientfaults

import (
	"fmt"
	"slices"
	"strings"
)

// history is what the journals say. loop.mu guards it.
type history struct {
	published map[key]string // the outcome; none if the process died first
	runs      map[key][]*run
	wrong     []string

	// Since the round began: a lease has ended, or a client has left a node that was not ready. Overload can cause both.
	overloaded, moved bool
}

// run is one call of a handler.
type run struct {
	key                  key
	process              *process
	deliveries, failures int
	cancelled            string // the cause
	method, ack          string // of its ack, and the outcome
}

func (h *history) wrongf(format string, args ...any) {
	h.wrong = append(h.wrong, fmt.Sprintf(format, args...))
}

func (l *loop) record(p *process, name string, e event) {
	if e.Key.Stream == "" && e.Kind != eventDone || e.Key.Stream == "held" || e.Kind == eventAcked && e.Outcome != accepted {
		l.say("%s: %s", name, e)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	switch e.Kind {
	case eventPublished:
		if l.published[e.Key] = e.Outcome; e.Outcome == accepted {
			p.confirmed[e.Key.Stream]++
		}
	case eventStarted:
		l.runs[e.Key] = append(l.runs[e.Key], &run{key: e.Key, process: p, deliveries: e.Deliveries, failures: e.Failures})
	case eventCancelled:
		l.runOf(p, e, func(r *run) bool { return r.cancelled == "" }).cancelled = e.Text
	case eventAcked:
		r := l.runOf(p, e, func(r *run) bool { return r.ack == "" })
		r.method, r.ack = e.Text, e.Outcome
	case eventOwner:
		p.owner = true
	case eventDone:
		p.answered++
	case eventWrong:
		l.wrongf("%s: %s", name, e.Text)
	}
	l.moved = l.moved || strings.Contains(e.Text, "is not ready, and another one is")
	for _, sign := range []string{"within the lease", "lease has expired", "given up its session", "no quorum"} {
		l.overloaded = l.overloaded || strings.Contains(e.Text, sign)
	}
}

func (e event) String() string {
	if e.Key.Stream == "" {
		return e.Kind + " " + e.Text
	}
	return fmt.Sprintf("%s %v, delivery %d after %d failures: %s %s", e.Kind, e.Key, e.Deliveries, e.Failures, e.Text, e.Outcome)
}

// runOf returns the run that e is about. A crash of the server can make two deliveries have the same number.
func (h *history) runOf(p *process, e event, open func(*run) bool) *run {
	for _, r := range h.runs[e.Key] {
		if r.process == p && r.deliveries == e.Deliveries && open(r) {
			return r
		}
	}
	h.wrongf("no handler has started for: %v", e)
	return &run{}
}

// running returns the handlers of a job that have not ended.
func (h *history) running(k key) []*run {
	return slices.DeleteFunc(slices.Clone(h.runs[k]), func(r *run) bool { return r.cancelled != "" || r.ack != "" || r.process.doomed })
}

// after returns the next run of the same job, or nil.
func (h *history) after(r *run) (next *run) {
	for _, other := range h.runs[r.key] {
		if other.deliveries > r.deliveries && (next == nil || other.deliveries < next.deliveries) {
			next = other
		}
	}
	return next
}

// figures count what the checks have seen.
type figures struct {
	faults, repeated, confirmed, stored, redelivered, refusedAcks, oneFailure, noFailure, survived int
}

func (f figures) String() string {
	return fmt.Sprintf("%d faults (%d repeated after overload), %d confirmed, %d stored copies checked, %d jobs redelivered, "+
		"%d acks refused; long jobs: %d requeued with one failure, %d with none, %d kept running",
		f.faults, f.repeated, f.confirmed, f.stored, f.redelivered, f.refusedAcks, f.oneFailure, f.noFailure, f.survived)
}

// checkStored judges the queues that nobody consumes. contents has the messages of each, in order, by queue and shard.
func (h *history) checkStored(contents map[string][][]key, f *figures) {
	stored := map[string]map[key]bool{}
	for queue, shards := range contents {
		stored[queue] = map[key]bool{}
		for _, keys := range shards {
			last := map[key]int{} // by goroutine
			for _, k := range keys {
				goroutine := key{Process: k.Process, Stream: k.Stream}
				switch {
				case stored[queue][k]:
					h.wrongf("duplicate: %v is stored twice in %s", k, queue)
				case queue == "results":
				case k.Seq < last[goroutine]:
					h.wrongf("order: %v follows number %d in %s", k, last[goroutine], queue)
				case h.published[k] == refused || !slices.Contains(k.queues(), queue):
					h.wrongf("stray: %v is in %s, and its publish was %s", k, queue, h.published[k])
				}
				stored[queue][k], last[goroutine] = true, k.Seq
				f.stored++
			}
		}
	}
	for _, queue := range []string{"kept", "pairs"} {
		for k := range stored[queue] {
			if other := (key{k.Process, k.Stream, k.Seq ^ 1}); k.Stream == "atomic" && !stored[other.target()][other] {
				h.wrongf("torn transaction: %v is stored without %v", k, other)
			}
		}
	}
	for k, outcome := range h.published {
		if outcome != accepted {
			continue
		}
		f.confirmed++
		for _, queue := range k.queues() {
			if stored[queue] != nil && !stored[queue][k] || stored[queue] == nil && len(h.runs[k]) == 0 {
				h.wrongf("lost: %v was confirmed, and has not reached %s", k, queue)
			}
		}
	}
	for k := range h.runs {
		if k.Stream != "held" && k.ackedBy() == "AckAndPublish" && !stored["results"][k] {
			h.wrongf("lost: %v has left its queue without a result", k)
		}
	}
}

// checkRuns judges the handlers, once their queues are empty.
func (h *history) checkRuns(f *figures) {
	for k := range h.runs {
		durable, refusals := 0, 0
		for _, r := range h.runs[k] {
			next := h.after(r)
			if r.ack == accepted && r.method != "Ack" { // a plain ack may be lost with its session
				if durable++; next != nil {
					h.wrongf("%s of %v was accepted for delivery %d, and there was delivery %d", r.method, k, r.deliveries, next.deliveries)
				}
			}
			if r.ack == refused {
				refusals++
			}
			if next != nil && (next.failures < r.failures || next.failures-r.failures > next.deliveries-r.deliveries) {
				h.wrongf("%v had %d failures at delivery %d, and %d at delivery %d",
					k, r.failures, r.deliveries, next.failures, next.deliveries)
			}
		}
		if durable > 1 {
			h.wrongf("duplicate: %d acks of %v were accepted", durable, k)
		}
		if refusals == len(h.runs[k]) {
			h.wrongf("lost: %v has left its queue, although all its acks were refused", k)
		}
		f.redelivered += min(len(h.runs[k])-1, 1)
		f.refusedAcks += refusals
	}
}
