package bourse

import (
	"bytes"
	"slices"

	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/route"
)

// Declarations returns all that is declared: exchanges, queues, bindings and schedules, in that order and each by name.
// Defaults are filled in, and Declare accepts the result. It belongs to the caller.
//
// The default exchange and ParkingQueue are left out, and so are the Exclusive queues of other brokers with their
// bindings. A node of a cluster returns what it knows. No queue is stopped for the call.
func (b *Broker) Declarations() []Declaration {
	t, session := b.backend.Topology()
	var all []Declaration
	for ex := range t.Exchanges {
		all = append(all, declarationOf(ex))
	}
	locked := map[string]bool{}
	for def := range t.AllNamed {
		if def.Exclusive && t.LockedFor(session, def) != nil {
			locked[def.Name] = true
		} else if def.Name != ParkingQueue {
			all = append(all, queueOf(def.Settings))
		}
	}
	for d := range t.Bindings {
		if !locked[d.Queue] {
			all = append(all, declarationOf(d))
		}
	}
	for def := range t.Schedules {
		all = append(all, declarationOf(def.Schedule))
	}
	return all
}

// declarationOf is the inverse of converted. The result shares nothing with d.
func declarationOf(d machine.Declaration) Declaration {
	switch d := d.(type) {
	case route.Exchange:
		return Exchange{Name: d.Name, Kind: ExchangeKind(d.Kind), Alternate: d.Alternate}
	case machine.Settings:
		return queueOf(d)
	case route.Binding:
		d.Headers = machine.CloneHeaders(d.Headers)
		return Binding(d)
	case machine.Schedule:
		m := Message(d.Message)
		m.Headers, m.Body = machine.CloneHeaders(m.Headers), bytes.Clone(m.Body)
		return Schedule{Name: d.Name, Cron: d.Cron, Every: d.Every, TimeZone: d.TimeZone, CatchUp: CatchUp(d.CatchUp), Message: m}
	}
	return nil
}

// Queue returns the declaration of one queue with its defaults filled in, or false if there is none of that name. It is
// what an Update starts from.
func (b *Broker) Queue(name string) (Queue, bool) {
	t, _ := b.backend.Topology()
	def, ok := t.Named(name)
	if def.IsPartition() {
		def.Shards = 0 // it has none itself
	}
	return queueOf(def.Settings), ok
}

// queueOf is the inverse of Queue.settings.
func queueOf(s machine.Settings) Queue {
	s.Retry.Pauses = slices.Clone(s.Retry.Pauses)
	return Queue{
		Name: s.Name, Priorities: s.Priorities, Fairness: Fairness(s.Fairness), BumpOnRedelivery: s.BumpOnRedelivery,
		MaxMessages: s.MaxMessages, MaxBytes: s.MaxBytes, Overflow: Overflow(s.Overflow), MaxRetries: s.MaxRetries,
		Retry: Backoff(s.Retry), AckDeadline: s.AckDeadline, TTL: s.TTL, GroupConcurrency: s.GroupConcurrency,
		SingleActiveConsumer: s.SingleActiveConsumer, Rate: Rate(s.Rate), DeadLetter: DeadLetter(s.DeadLetter),
		Dedup: Dedup{
			Window: s.Dedup.Window, UntilDone: s.Dedup.UntilDone, OnDuplicate: DuplicateAction(s.Dedup.OnDuplicate),
			MaxIDs: s.Dedup.MaxIDs,
		},
		Transient: s.Transient, Inbox: InboxMemory(s.Inbox), Expires: s.Expires, AutoDelete: s.AutoDelete, Exclusive: s.Exclusive,
		AtomicSet: s.AtomicSet, Status: StatusMemory(s.Status), Shards: s.Shards,
	}
}
