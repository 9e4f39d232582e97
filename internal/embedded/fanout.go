package embedded

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/payload"
)

// tally collects the outcomes of a publication that takes more than one command: those of the legs of a fan-out, and those of its waits at
// full queues. It is the owner of each replica.Waiter.
type tally struct {
	p *publication // fixed

	mu      sync.Mutex // guards below; leaf lock
	left    int        // legs and waits without an outcome
	taken   int        // queues that stored it
	known   int        // those of taken in which it was a duplicate
	failed  error
	refused []backend.Refusal
	waiters []*replica.Waiter // including finished ones
}

func (t *tally) Pin() { t.p.mu.Lock() }

func (t *tally) Unpin() { t.p.mu.Unlock() }

func (t *tally) Abandoned() bool { return t.p.abandoned.Load() }

func (t *tally) WaitEnded(queue model.QueueID, stored, duplicate bool, no machine.Refusal, err error) {
	t.record(func() {
		switch {
		case errors.Is(err, engine.ErrQueueGone):
		case errors.Is(err, backend.ErrQueueFull):
			t.refused = append(t.refused, backend.Refusal{Queue: t.p.node.QueueName(queue), Err: err})
		case err != nil:
			t.failLocked(queue, err)
		case no.Why != 0:
			t.refused = append(t.refused, t.p.node.refusal(no))
		case stored:
			t.tookLocked(1, duplicate)
		}
	})
}

func (t *tally) tookLocked(queues int, duplicate bool) {
	t.taken += queues
	if duplicate {
		t.known += queues
	}
}

func (t *tally) failLocked(queue model.QueueID, err error) {
	t.failed = errors.Join(t.failed, errtext.Errorf("queue %q: %w", t.p.node.QueueName(queue), err))
}

// refusedBy records that some queues did not take the message, and starts waiting at those that apply backpressure.
func (t *tally) refusedBy(a engine.Answer) {
	p := t.p
	kept, refused, err := machine.DecodeRefused(a.Data)
	invariant.Check(err == nil, "decode the refusals of a publish: %v", err)
	var waiters []*replica.Waiter
	patience := p.waitsWith()
	t.mu.Lock()
	t.taken += kept
	for _, no := range refused {
		r := p.node.Placement.Of(no.Queue)
		switch {
		case no.Why != machine.RefusedWaits:
			t.refused = append(t.refused, p.node.refusal(no))
		case r != nil: // otherwise the queue is gone
			waiters = append(waiters, r.Backpressure.NewWaiter(patience, t, &p.message, p.id(), no))
		}
	}
	t.waiters = append(t.waiters, waiters...)
	t.left += len(waiters)
	leaves := len(waiters) > 0 && !p.waitsForRoom
	p.waitsForRoom = p.waitsForRoom || leaves
	t.mu.Unlock()
	if leaves {
		p.node.Gate.ToFullQueue(p.cost())
		p.came()
	}
	for _, w := range waiters {
		w.Wait()
	}
	t.record(func() {})
}

// refusal converts the machine's refusal to the one that the caller gets.
func (n *Node) refusal(no machine.Refusal) backend.Refusal {
	r := backend.Refusal{Queue: n.QueueName(no.Queue), Err: backend.ErrQueueFull}
	if no.Why == machine.RefusedLarge {
		r.Err = engine.Invalid("Message.Body", "takes %d bytes with headers and names, more than Queue.MaxBytes", no.Size)
	}
	return r
}

// record calls note under the lock, for a leg or a wait that has ended. The last one decides the outcome of the publication: nil if at
// least one target stored the message and all others are gone. If some stored it and others failed, the error matches ErrUnknownOutcome,
// because "not stored" would be false.
func (t *tally) record(note func()) {
	p := t.p
	t.mu.Lock()
	note()
	t.left--
	left := t.left
	t.mu.Unlock()
	switch {
	case left > 0:
	case t.failed != nil && t.taken > 0:
		p.finish(errtext.Errorf("%w: stored in %d of %d queues: %w", engine.ErrUnknownOutcome, t.taken, len(p.targets), t.failed))
	case t.failed != nil:
		p.finish(t.failed)
	case len(t.refused) > 0:
		slices.SortFunc(t.refused, func(a, b backend.Refusal) int { return strings.Compare(a.Queue, b.Queue) })
		p.finish(&backend.RejectedError{Refusals: t.refused, Stored: t.taken})
	case t.taken > 0:
		p.duplicate = t.known == t.taken
		p.finish(nil)
	default:
		go p.again() // all targets are gone; see publication.Done
	}
}

// leg is one command of a fan-out, a publication whose targets are in several replicas. It has one target, or all that share a Raft group.
type leg struct {
	tally   *tally
	targets []model.QueueID
	replica *replica.Replica  // of the targets; nil: they are gone
	body    *model.Compressed // as in publication
}

// split returns the legs of the publication.
func (t *tally) split() []leg {
	p := t.p
	all, groups := make([]leg, 0, len(p.targets)), map[*replica.Replica]int{}
	for i, id := range p.targets {
		r := p.node.Placement.Of(id)
		if at, ok := groups[r]; ok {
			all[at].targets = append(all[at].targets, id)
			continue
		}
		if r != nil && r.IsGroup {
			groups[r] = len(all)
		}
		all = append(all, leg{tally: t, replica: r, targets: p.targets[i : i+1 : i+1]})
	}
	return all
}

// submitLegs proposes one command for each leg. They succeed or fail independently.
func (p *publication) submitLegs() {
	t := &tally{p: p}
	all := t.split()
	t.left = len(all)
	p.tally.Store(t)
	c := p.node.Compress(p.message.Body)
	defer payload.Release(c)
	for i := range all {
		l := &all[i]
		r, err := p.node.Placement.TargetIn(l.replica, &p.message, l.targets[0])
		if err == nil {
			if !r.Log.InMemory() {
				l.body = c
			}
			err = r.Log.Propose(l)
		}
		switch {
		case errors.Is(err, engine.ErrQueueGone):
			l.Done(engine.Answer{Code: machine.AnswerGone}, nil)
		case err != nil:
			l.Done(engine.Answer{}, err)
		}
	}
}

func (l *leg) AppendTo(dst []byte) []byte {
	p := l.tally.p
	dst = model.AppendHeader(dst, model.CmdEnqueue, p.at)
	dst = model.AppendTargets(dst, l.targets)
	return model.AppendCompressed(dst, &p.message, l.body, p.id(), nil)
}

func (l *leg) Durable() bool { return true }

// Patience implements storage.Impatient.
func (l *leg) Patience() context.Context { return l.tally.p.Patience() }

func (l *leg) Done(a engine.Answer, err error) {
	t := l.tally
	switch {
	case err != nil:
		t.record(func() { t.failLocked(l.targets[0], err) })
	case a.Code == machine.AnswerFull:
		t.refusedBy(a)
	case a.Code == machine.AnswerOK:
		t.record(func() { t.tookLocked(len(l.targets), machine.IsDuplicate(a)) })
	default: // the queue is gone
		t.record(func() {})
	}
}

// fullError converts an AnswerFull to an error that names the full queues.
func (n *Node) fullError(a engine.Answer) error {
	_, refused, err := machine.DecodeRefused(a.Data)
	for _, no := range refused {
		err = errors.Join(err, errtext.Errorf("queue %q: %w", n.QueueName(no.Queue), backend.ErrQueueFull))
	}
	return err
}
