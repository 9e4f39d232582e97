package durable

import (
	"slices"

	"github.com/boursemq/bourse/internal/model"
)

// past is the calls and failures that earlier runs have stored, in the order of the journal, and how far this run has come among them.
// Calls are found by name, so a run may pass them in another order, or leave some out.
type past struct {
	entries []pastEntry
	next    int // the index behind the entry that the run has passed last
}

type pastEntry struct {
	model.JournalEntry
	passed bool
}

func pastOf(j model.Journal) (p past) {
	for e := range j.All {
		if e.Kind.IsCall() || e.Kind == model.EntryFailed {
			p.entries = append(p.entries, pastEntry{JournalEntry: e})
		}
	}
	return p
}

func (p *past) indexOf(name string) int {
	return slices.IndexFunc(p.entries, func(e pastEntry) bool { return e.Name == name && e.Kind.IsCall() })
}

func (p *past) has(name string) bool { return p.indexOf(name) >= 0 }

// pass notes that the run has reached the call with a name.
func (p *past) pass(name string) {
	if i := p.indexOf(name); i >= 0 {
		p.passAt(i)
	}
}

func (p *past) passAt(i int) {
	p.entries[i].passed = true
	p.next = i + 1
}

// failureAt returns the index of the failure of a step that follows so many others of it, or -1.
func (p *past) failureAt(name string, occurrence int) int {
	for i := range p.entries {
		if e := &p.entries[i]; e.Kind != model.EntryFailed || e.Name != name {
			continue
		}
		if occurrence == 0 {
			return i
		}
		occurrence--
	}
	return -1
}

// passFailure returns that failure, and notes that the run has reached it.
func (p *past) passFailure(name string, occurrence int) (model.JournalEntry, bool) {
	i := p.failureAt(name, occurrence)
	if i < 0 {
		return model.JournalEntry{}, false
	}
	p.passAt(i)
	return p.entries[i].JournalEntry, true
}

// retries reports whether a step that is about to run has failed at this place before.
func (p *past) retries(name string, occurrence int) bool { return p.failureAt(name, occurrence) >= 0 }

// passing reports whether an earlier run has come further than this one.
func (p *past) passing() bool {
	return slices.ContainsFunc(p.entries[p.next:], func(e pastEntry) bool { return !e.passed })
}

// extend notes that the run has added a call. The entries ahead are then those of a branch that it has left, such as the report of a
// failure. But if the job was suspended there, a deploy has put the call in front of them.
func (p *past) extend(retried bool) {
	suspension := func(e pastEntry) bool { return !e.passed && e.Kind != model.EntryStep && e.Kind != model.EntryFailed }
	if retried || !slices.ContainsFunc(p.entries[p.next:], suspension) {
		p.next = len(p.entries)
	}
}
