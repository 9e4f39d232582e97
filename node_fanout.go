package bourse

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/payload"
)

// parts collects the outcomes of the parts of a publication: of its commands to several shards, and of its waits for
// room.
type parts struct {
	mu      sync.Mutex // guards below; leaf lock
	left    int        // parts without an outcome
	taken   int        // queues that stored it
	failed  error
	refused []Refusal
	waiters []*waiter // all that there were, finished ones too
}

// refusedBy records that some queues did not take a part, and waits at those that block publishers.
func (p *publication) refusedBy(of *parts, a Answer) {
	kept, refused, err := machine.DecodeRefused(a.Data)
	invariant.Check(err == nil, "decode the refusals of a publish: %v", err)
	var waiters []*waiter
	patience := p.waitsWith()
	of.mu.Lock()
	of.taken += kept
	for _, no := range refused {
		shard := p.b.placement.of(no.Queue)
		switch {
		case no.Why != machine.RefusedWaits:
			of.refused = append(of.refused, p.b.refusal(no))
		case shard != nil: // otherwise the queue is gone
			size := uint32(len(p.message.Body)) // too little; the first attempt brings the right size
			w := &waiter{p: p, of: of, shard: shard, queue: no.Queue, turn: no.Turn, size: size, patience: patience}
			waiters = append(waiters, w)
		}
	}
	of.waiters = append(of.waiters, waiters...)
	of.left += len(waiters)
	leaves := len(waiters) > 0 && !p.waitsForRoom
	p.waitsForRoom = p.waitsForRoom || leaves
	of.mu.Unlock()
	if leaves {
		p.b.inFlight.ToFullQueue(p.cost())
		p.came()
	}
	for _, w := range waiters {
		w.shard.wait(w)
	}
	p.partDone(of, func() {})
}

// refusal converts a queue's refusal for the caller.
func (b *node) refusal(no machine.Refusal) backend.Refusal {
	r := backend.Refusal{Queue: b.queueName(no.Queue), Err: ErrQueueFull}
	if no.Why == machine.RefusedLarge {
		r.Err = engine.Invalid("Message.Body", "takes %d bytes with headers and names, more than Queue.MaxBytes", no.Size)
	}
	return r
}

// partDone records the outcome of a part. The last part decides that of the publication: nil if at least one target
// took the message and all others are gone. If some took it and others failed the error matches ErrUnknownOutcome,
// because "not stored" would be false.
func (p *publication) partDone(of *parts, note func()) {
	of.mu.Lock()
	note()
	of.left--
	left := of.left
	of.mu.Unlock()
	switch {
	case left > 0:
	case of.failed != nil && of.taken > 0:
		p.finish(errorf("%w: stored in %d of %d queues: %w", ErrUnknownOutcome, of.taken, len(p.targets), of.failed))
	case of.failed != nil:
		p.finish(of.failed)
	case len(of.refused) > 0:
		slices.SortFunc(of.refused, func(a, b Refusal) int { return strings.Compare(a.Queue, b.Queue) })
		p.finish(&RejectedError{Refusals: of.refused, Stored: of.taken})
	case of.taken > 0:
		p.finish(nil)
	default:
		go p.again() // ends as in Done
	}
}

// part is the share of one target, or of those in one Raft group, in a publication whose targets are in more than one shard.
type part struct {
	p       *publication
	of      *parts
	targets []queueID
	shard   *shard              // of the targets; nil: they are gone
	body    *machine.Compressed // as in publication
}

// split returns the parts of p.
func (p *publication) split(of *parts) []part {
	all, groups := make([]part, 0, len(p.targets)), map[*shard]int{}
	for i, id := range p.targets {
		s := p.b.placement.of(id)
		if at, ok := groups[s]; ok {
			all[at].targets = append(all[at].targets, id)
			continue
		}
		if s != nil && s.group {
			groups[s] = len(all)
		}
		all = append(all, part{p: p, of: of, shard: s, targets: p.targets[i : i+1 : i+1]})
	}
	return all
}

// submitParts proposes one command for each part. They succeed or fail independently.
func (p *publication) submitParts() {
	of := new(parts)
	all := p.split(of)
	of.left = len(all)
	p.parts.Store(of)
	c := p.b.compress(p.message.Body)
	defer payload.Release(c)
	for i := range all {
		t := &all[i]
		shard, err := p.b.placement.within(t.shard, &p.message, t.targets[0])
		if err == nil {
			if !shard.inMemory {
				t.body = c
			}
			err = shard.propose(t)
		}
		switch {
		case errors.Is(err, ErrQueueGone):
			t.Done(Answer{Code: machine.AnswerGone}, nil)
		case err != nil:
			t.Done(Answer{}, err)
		}
	}
}

// AppendTo implements Proposal.
func (t *part) AppendTo(dst []byte) []byte {
	dst = machine.AppendHeader(dst, machine.CmdEnqueue, t.p.at)
	dst = machine.AppendTargets(dst, t.targets)
	return machine.AppendCompressed(dst, &t.p.message, t.body, t.p.id(), nil)
}

// Durable implements Proposal.
func (t *part) Durable() bool { return true }

// Patience implements storage.Impatient.
func (t *part) Patience() context.Context { return t.p.b.guard.Shield(t.p.ctx) }

// Done implements Proposal.
func (t *part) Done(a Answer, err error) {
	p, of := t.p, t.of
	switch {
	case err != nil:
		p.partDone(of, func() {
			of.failed = errors.Join(of.failed, errorf("queue %q: %w", p.b.queueName(t.targets[0]), err))
		})
	case a.Code == machine.AnswerFull:
		p.refusedBy(of, a)
	case a.Code == machine.AnswerOK:
		p.partDone(of, func() { of.taken += len(t.targets) })
	default: // the queue is gone
		p.partDone(of, func() {})
	}
}
