package crossing

import (
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/finished"
	"github.com/boursemq/bourse/internal/model"
)

// aspect is something that users can see of the messages in a queue.
type aspect string

const (
	content   aspect = "the messages and their content"
	order     aspect = "the order of the ready messages"
	levels    aspect = "the priority levels"
	due       aspect = "the ends of delays"
	expiry    aspect = "the expiry by the TTL of the queue"
	ownExpiry aspect = "the expiry of messages with their own TTL"
	groups    aspect = "the backlog of a message group"
	status    aspect = "the status, and the list of finished jobs"
	history   aspect = "the records of finished jobs"
	backoff   aspect = "the backoff after a failure"
	unique    aspect = "which IDs are duplicates"
	unstarted aspect = "which IDs are duplicates with UntilStarted"
	room      aspect = "how many more messages fit"
)

// observed has a line for each fact.
type observed map[aspect][]string

func (o observed) add(a aspect, values ...any) {
	o[a] = append(o[a], strings.TrimSpace(fmt.Sprintln(values...)))
}

// observe uses up the queue of a trip. It begins with what changes nothing.
func (x *trip) observe() observed {
	o := observed{}
	x.observeMessages(o)
	group, err := x.b.GroupStats(x.ctx, x.queue.Name, "tenant")
	x.ok(err)
	o.add(groups, group.Ready, group.Delayed)
	switch q := x.queue; {
	case q.MaxBytes != 0 || q.MaxMessages != 0:
		x.observeRoom(o)
	case q.Dedup.UntilStarted:
		x.observeDuplicates(o, unstarted)
	case q.Dedup != bourse.Dedup{}:
		x.observeDuplicates(o, unique)
	case q.Status.Window != 0:
		x.observeStatus(o)
	case q.MaxRetries != 0:
		x.observeBackoff(o)
	}
	for a, lines := range o {
		if a != order {
			slices.Sort(lines)
		}
	}
	return o
}

// nameOf returns the feature that a message stands for, or "" if it is none of the trip's messages.
func nameOf(id string) string {
	_, name, _ := strings.Cut(id, "/")
	return name
}

func (x *trip) days(t time.Time) string {
	if t.IsZero() {
		return "never"
	}
	return t.Sub(x.start).Round(day).String()
}

func (x *trip) stats() bourse.QueueStats {
	s, err := x.b.CurrentStats(x.ctx, x.queue.Name)
	x.ok(err)
	return s
}

func (x *trip) observeMessages(o observed) {
	for m, err := range x.b.Browse(x.ctx, x.queue.Name, bourse.BrowseOptions{}) {
		x.ok(err)
		name := nameOf(m.ID)
		if name == "" {
			continue
		}
		ofFlow := model.WithFlowHeaders(nil, m.Headers)
		maps.DeleteFunc(m.Headers, func(header string, _ any) bool { return ofFlow[header] != nil })
		o.add(content, name, m.State, m.Exchange, m.RoutingKey == x.queue.Name, m.Priority, m.GroupID, m.Timeout, m.MaxRetries, m.Retry,
			m.Timestamp.Unix(), crc32.ChecksumIEEE(fmt.Append(nil, m.Headers)), len(m.Properties), crc32.ChecksumIEEE(m.Body))
		o.add(levels, name, m.Level)
		o.add(due, name, x.days(m.ReadyAt))
		if name == "ttl" {
			o.add(ownExpiry, m.TTL, x.days(m.ExpiresAt))
		} else {
			o.add(expiry, name, x.days(m.ExpiresAt))
		}
		if m.State == bourse.StateReady && m.GroupID == "" { // Backoff.AtTail moves only these
			o.add(order, name)
		}
	}
}

// observeRoom publishes until the queue refuses or evicts a message.
func (x *trip) observeRoom(o observed) {
	fits := 0
	for ; fits < len(messages); fits++ {
		err := x.b.Publish(x.ctx, bourse.Message{RoutingKey: x.queue.Name, Body: make([]byte, bodyBytes)})
		if errors.Is(err, bourse.ErrQueueFull) || x.stats().Evicted > 0 {
			break
		}
		x.ok(err)
	}
	o.add(room, fits)
}

func (x *trip) observeDuplicates(o observed, a aspect) {
	results, err := x.b.SubmitBatch(x.ctx, x.messages())
	x.ok(err)
	for _, r := range results {
		o.add(a, nameOf(r.ID), r.Duplicate)
	}
}

// settleReady delivers all ready messages to f.
func (x *trip) settleReady(f func(*bourse.Delivery) error) {
	for range x.stats().Ready {
		x.ok(f(x.get(x.queue.Name)))
	}
	settle()
}

func (x *trip) observeStatus(o observed) {
	for _, m := range x.messages() {
		s, err := x.b.Status(x.ctx, x.queue.Name, m.ID)
		o.add(status, nameOf(m.ID), s.State, err)
	}
	x.settleReady((*bourse.Delivery).Ack)
	listed, err := finished.List(x.ctx, x.b, x.queue.Name, finished.Options{})
	x.ok(err)
	for _, j := range listed.Jobs {
		o.add(status, nameOf(j.ID), j.Status.State, j.Kind)
	}
	kept, err := x.b.Jobs(x.ctx, bourse.JobQuery{Queues: []string{x.queue.Name}, States: []bourse.JobState{bourse.JobDone}})
	x.ok(err)
	for _, j := range kept.Jobs {
		o.add(history, nameOf(j.ID), j.Kind(), j.GroupID, crc32.ChecksumIEEE(j.Body), j.Attempts[len(j.Attempts)-1].Outcome)
	}
}

func (x *trip) observeBackoff(o observed) {
	x.settleReady((*bourse.Delivery).Nack)
	for m, err := range x.b.Browse(x.ctx, x.queue.Name, bourse.BrowseOptions{}) {
		x.ok(err)
		if name := nameOf(m.ID); name != "" {
			o.add(backoff, name, x.days(m.ReadyAt))
		}
	}
}
