//go:build linux

package faults

import (
	"fmt"
	"os"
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
	transcript *os.File // is written without a buffer, so that a crash loses nothing

	mu      sync.Mutex // guards below, and the progress of all processes
	history []history.Event
	wrong   string
	replies map[int]chan app.Reply // by order
	open    map[string]openMessage // by name: what is published to a queue with consumers, and not acked yet
}

type openMessage struct {
	queue     string
	confirmed time.Time // zero before the confirm
	searched  bool      // firstOpen has found no earlier ack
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
	process, deliveries, failures int
	cancelled                     string // the cause; "": its handler runs
}

func (j longJob) runs() bool { return j.deliveries > 0 && j.cancelled == "" }

func newObserver(transcript string) *observer {
	f, err := os.OpenFile(transcript, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	must(err)
	return &observer{transcript: f, replies: map[int]chan app.Reply{}, open: map[string]openMessage{}}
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

func (o *observer) end(p *process) { o.note(p, history.Ended, string(p.Exit().Reason)) }

// note records what a process cannot report itself.
func (o *observer) note(p *process, kind history.Kind, text string) {
	e := history.Event{At: time.Now(), Process: p.args.Process, Member: p.args.Member, Kind: kind, Text: text}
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
	if e.Kind == history.Wrong && o.historyShortenedLocked(e) {
		return
	}
	o.write(e.String())
	o.history = append(o.history, e)
	switch e.Kind {
	case history.Wrong:
		if o.wrong == "" {
			o.wrong = e.String()
		}
	case history.Served:
		p.progress.served[e.Name] = e.At
	case history.Holds:
		p.progress.job = longJob{process: e.Process, deliveries: e.Count, failures: e.Failures}
	case history.Cancelled:
		if p.progress.job.deliveries == e.Count {
			p.progress.job.cancelled = e.Text
		}
	case history.Owns:
		p.progress.owner = true
	default:
		o.followLocked(p, e)
	}
}

// followLocked keeps track of the messages that consumers still owe. The ack of a real process may be read before the attempt of another,
// and firstOpen allows for that.
func (o *observer) followLocked(p *process, e history.Event) {
	if !p.args.Plan.Consumed(e.Queue) {
		return
	}
	_, isOpen := o.open[e.Name]
	switch {
	case e.Kind == history.Tried:
		o.open[e.Name] = openMessage{queue: e.Queue}
	case e.Kind == history.Confirmed && isOpen:
		o.open[e.Name] = openMessage{queue: e.Queue, confirmed: e.At}
	case e.Kind == history.Acks || e.Kind == history.Refused:
		delete(o.open, e.Name)
	}
}

// firstOpen describes a message that was confirmed before a moment, and that no consumer has acked. "": there is none.
func (o *observer) firstOpen(before time.Time) string {
	o.mu.Lock()
	defer o.mu.Unlock()
	for name, m := range o.open {
		if m.confirmed.IsZero() || !m.confirmed.Before(before) {
			continue
		}
		// The history is not sorted by time, so all of it is searched. Once is enough, because followLocked sees later acks.
		isAck := func(e history.Event) bool {
			return e.Name == name && e.Kind == history.Acks && (e.Queue == m.queue || e.Queue == app.DeadLetters)
		}
		if !m.searched && slices.ContainsFunc(o.history, isAck) {
			delete(o.open, name)
			continue
		}
		m.searched = true
		o.open[name] = m
		return fmt.Sprint(m.queue, "/", name)
	}
	return ""
}

func (o *observer) firstWrong() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.wrong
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

// historyShortenedLocked reports whether a complaint is about a record that a broker has given up on purpose, and has said so.
func (o *observer) historyShortenedLocked(wrong history.Event) bool {
	return strings.HasPrefix(wrong.Text, app.RecordGone) && slices.ContainsFunc(o.history, func(e history.Event) bool {
		return e.Kind == history.Log && strings.Contains(e.Text, "the history of jobs is shortened")
	})
}
