//go:build linux

package faults

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
	"github.com/boursemq/bourse/replicate/test/internal/faults/world"
)

// observer takes the output of all processes. Its methods may be called concurrently.
type observer struct {
	transcript, saved *os.File // are written without a buffer, so that a crash loses nothing

	mu        sync.Mutex // guards below, and the progress of all processes
	history   []history.Event
	timeline  history.Timeline
	delivered map[history.Event]bool // each replica reports each delivery
	wrong     bool
	replies   map[int]chan app.Reply   // by order
	open      map[string]history.Event // by name: the confirms of the messages that consumers still owe
	acked     map[string]bool          // by name; a real process may report an ack before another reports the confirm
}

// process is one life of a member.
type process struct {
	world.Process
	args     app.Args
	progress progress
}

// progress is what the events of a process say about it.
type progress struct {
	served map[string]time.Time // by stream, when its last successful call began
	job    longJob
	owner  bool // of the shared directory
}

// longJob is the last delivery of the long job of a slot.
type longJob struct {
	deliveries int
	cancelled  bool
}

func (j longJob) runs() bool { return j.deliveries > 0 && !j.cancelled }

func newObserver(dir string) *observer {
	transcript, err := os.OpenFile(filepath.Join(dir, transcriptFile), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	must(err)
	saved, err := os.Create(filepath.Join(dir, history.EventsFile))
	must(err)
	return &observer{
		transcript: transcript, saved: saved,
		delivered: map[history.Event]bool{}, replies: map[int]chan app.Reply{}, open: map[string]history.Event{}, acked: map[string]bool{},
	}
}

func (o *observer) write(line string) {
	_, err := o.transcript.WriteString(line + "\n")
	must(err)
}

func (o *observer) newProcess(args app.Args) *process {
	return &process{args: args, progress: progress{served: map[string]time.Time{}}}
}

func (o *observer) expect(order int) <-chan app.Reply {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.replies[order] = make(chan app.Reply, 1)
	return o.replies[order]
}

// note records what a process cannot report itself. p is nil for an event of the whole run.
func (o *observer) note(p *process, e history.Event) {
	e.At = time.Now()
	if p == nil {
		p = &process{}
	}
	e.Process = p.args.Process
	e.Member = p.args.Member
	o.take(p, app.Output{Event: &e})
}

func (o *observer) take(p *process, out app.Output) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if out.Reply != nil {
		o.replies[out.Reply.ID] <- *out.Reply
		delete(o.replies, out.Reply.ID)
		return
	}
	e := *out.Event
	if e.Kind == history.Delivers {
		key := history.Event{Queue: e.Queue, Name: e.Name, Call: e.Call, Count: e.Count}
		if o.delivered[key] {
			return
		}
		o.delivered[key] = true
	}
	o.write(e.String())
	must(json.NewEncoder(o.saved).Encode(e))
	o.history = append(o.history, e)
	o.timeline.Add(e)
	switch e.Kind {
	case history.Wrong:
		o.wrong = true
	case history.Served:
		p.progress.served[e.Name] = e.At
	case history.Holds:
		p.progress.job = longJob{deliveries: e.Count}
	case history.Cancelled:
		if p.progress.job.deliveries == e.Count {
			p.progress.job.cancelled = true
		}
	case history.Owns:
		p.progress.owner = true
	case history.Confirmed:
		if p.args.Plan.Consumed(e.Queue) && !o.acked[e.Name] {
			o.open[e.Name] = e
		}
	case history.Acks:
		o.acked[e.Name] = true
		delete(o.open, e.Name)
	}
}

// firstOpen returns a message that was confirmed before a moment, and that no consumer has acked. "": there is none.
func (o *observer) firstOpen(before time.Time) (queue, name string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, e := range o.open {
		if e.At.Before(before) {
			return e.Queue, e.Name
		}
	}
	return "", ""
}

func (o *observer) hasWrong() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.wrong
}

// serves reports whether a process has been entitled to service since a moment.
func (o *observer) serves(p *process, since time.Time) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.timeline.Entitled(p.args.Process, history.Service, "", since, time.Now())
}

// events returns the history so far, which the caller must not change.
func (o *observer) events() []history.Event {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Clip(o.history)
}

// takeEvents is events, but also empties the history.
func (o *observer) takeEvents() []history.Event {
	o.mu.Lock()
	defer o.mu.Unlock()
	taken := o.history
	o.history = nil
	return taken
}

// unserved returns a stream that has had no successful call which began after a moment, or "".
func (o *observer) unserved(p *process, streams []string, since time.Time) string {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, stream := range streams {
		if p.progress.served[stream].Before(since) {
			return stream
		}
	}
	return ""
}

func (o *observer) job(p *process) longJob {
	o.mu.Lock()
	defer o.mu.Unlock()
	return p.progress.job
}

func (o *observer) owns(p *process) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return p.progress.owner
}

// fastElection is a part of what a node logs when it takes another for dead, and elects new leaders without waiting for a timeout.
const fastElection = "elect new leaders at once"

func isFastElection(e history.Event) bool {
	return e.Kind == history.Log && strings.Contains(e.Text, fastElection)
}
