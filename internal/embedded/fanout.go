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
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/payload"
)

// tally collects the outcomes of a publication that takes more than one command: those of the branches of a fan-out, and those of its waits
// at full queues. It is the replica.BlockedPublish of each of its waiters.
type tally struct {
	p *publication // fixed

	mu          sync.Mutex // guards below; only the locks of the gate are taken under it
	left        int        // branches and waits without an outcome
	storedIn    int        // queues that stored it
	duplicateIn int        // those of them in which it was a duplicate
	addedTo     []model.QueueID
	failed      error
	refused     []backend.Refusal
	waiters     []*replica.Waiter // including finished ones
}

func (t *tally) Pin() { t.p.mu.Lock() }

func (t *tally) Unpin() { t.p.mu.Unlock() }

func (t *tally) Abandoned() bool { return t.p.abandoned.Load() }

func (t *tally) WaitEnded(queue model.QueueID, stored, duplicate bool, refusal machine.Refusal, err error) {
	t.p.settled(queue)
	t.record(func() {
		switch {
		case errors.Is(err, engine.ErrQueueGone):
		case errors.Is(err, backend.ErrQueueFull):
			t.refused = append(t.refused, backend.Refusal{Queue: t.p.broker.QueueName(queue), Err: err})
		case err != nil:
			t.failLocked(queue, err)
		case refusal.Why != 0:
			t.refused = append(t.refused, t.p.broker.refusal(refusal))
		case stored:
			t.storedLocked(1, model.Acceptance{Duplicate: duplicate})
		}
	})
}

func (t *tally) storedLocked(queues int, a model.Acceptance) {
	t.storedIn += queues
	t.addedTo = append(t.addedTo, a.AddedTo...)
	if a.Duplicate {
		t.duplicateIn += queues
	}
}

func (t *tally) failLocked(queue model.QueueID, err error) {
	if e, ok := t.p.owner.(*earlyPublish); ok {
		e.failedAt = queue
	}
	t.failed = errors.Join(t.failed, errtext.Errorf("queue %q: %w", t.p.broker.QueueName(queue), err))
}

// hasFailed reports whether a branch has failed or was refused so far.
func (t *tally) hasFailed() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.failed != nil || len(t.refused) > 0
}

// refusedBy records that some of the targets did not take the message, and starts waiting at those that apply backpressure.
func (t *tally) refusedBy(a logapi.Answer, targets []model.QueueID) {
	p := t.p
	kept, refused, err := machine.DecodeRefused(a.Data)
	invariant.Check(err == nil, "decode the refusals of a publish: %v", err)
	if p.early {
		p.settled(slices.DeleteFunc(slices.Clone(targets), func(id model.QueueID) bool {
			return slices.ContainsFunc(refused, func(r machine.Refusal) bool { return r.Queue == id && r.Why == machine.RefusedWaits })
		})...)
	}
	var waiters []*replica.Waiter
	ctx := p.waitContext()
	t.mu.Lock()
	t.storedIn += kept
	for _, refusal := range refused {
		r := p.broker.Replicas.Of(refusal.Queue)
		switch {
		case refusal.Why != machine.RefusedWaits:
			t.refused = append(t.refused, p.broker.refusal(refusal))
		case r != nil: // otherwise the queue is gone
			blocked, exceeds := t.blockedAt(refusal.Queue)
			waiters = append(waiters, r.Backpressure.NewWaiter(ctx, blocked, &p.message, p.id, refusal, exceeds))
		}
	}
	t.waiters = append(t.waiters, waiters...)
	t.left += len(waiters)
	leaves := len(waiters) > 0 && !p.waitsForRoom
	p.waitsForRoom = p.waitsForRoom || leaves
	t.mu.Unlock()
	if leaves {
		p.broker.Gate.ToFullQueue(p.cost())
		p.endReservation()
	}
	for _, w := range waiters {
		w.Wait()
	}
	t.record(func() {})
}

// refusal converts the machine's refusal to the one that the caller gets.
func (b *Broker) refusal(refusal machine.Refusal) backend.Refusal {
	r := backend.Refusal{Queue: b.QueueName(refusal.Queue), Err: backend.ErrQueueFull}
	if refusal.Why == machine.RefusedGroupFull {
		r.Err = backend.GroupFull(refusal.Group)
	}
	if refusal.Why == machine.RefusedLarge {
		r.Err = engine.Invalid("Message.Body", "takes %d bytes with headers and names, more than Queue.MaxBytes", refusal.Size)
	}
	return r
}

// record calls note under the lock, for a branch or a wait that has ended. The last call decides the outcome of the publication. That is
// nil if at least one target stored the message and all others are gone. If some stored it and others failed, the error matches
// ErrUnknownOutcome, because "not stored" would be false.
func (t *tally) record(note func()) {
	p := t.p
	t.mu.Lock()
	note()
	t.left--
	left := t.left
	t.mu.Unlock()
	switch {
	case left > 0:
	case t.failed != nil && t.storedIn > 0:
		p.finish(errtext.Errorf("%w: stored in %d of %d queues: %w", engine.ErrUnknownOutcome, t.storedIn, len(p.targets), t.failed))
	case t.failed != nil:
		p.finish(t.failed)
	case len(t.refused) > 0:
		slices.SortFunc(t.refused, func(a, b backend.Refusal) int { return strings.Compare(a.Queue, b.Queue) })
		p.finish(&backend.RejectedError{Refusals: t.refused, Stored: t.storedIn})
	case t.storedIn > 0:
		p.succeed(model.Acceptance{Duplicate: t.duplicateIn == t.storedIn, AddedTo: t.addedTo})
	default:
		p.targetsGone()
	}
}

// branch is one command of a fan-out, which is a publication whose targets are in several replicas. It has one target, or all targets that
// share a Raft group.
type branch struct {
	tally       *tally
	targets     []model.QueueID
	replica     *replica.Replica  // of the targets; nil: they are gone
	body        *model.Compressed // as in publication
	usesReserve bool              // likewise
}

// split returns the branches of the publication.
func (t *tally) split() []branch {
	p := t.p
	all, groups := make([]branch, 0, len(p.targets)), map[*replica.Replica]int{}
	for i, id := range p.targets {
		r := p.broker.Replicas.Of(id)
		if at, ok := groups[r]; ok {
			all[at].targets = append(all[at].targets, id)
			continue
		}
		if r != nil && r.IsGroup {
			groups[r] = len(all)
		}
		all = append(all, branch{tally: t, replica: r, targets: p.targets[i : i+1 : i+1]})
	}
	return all
}

// submitBranches proposes one command for each branch. They succeed or fail independently.
func (p *publication) submitBranches() {
	t := &tally{p: p}
	all := t.split()
	t.left = len(all)
	p.tally.Store(t)
	c := p.broker.Compress(p.message.Body)
	defer payload.Release(c)
	for i := range all {
		br := &all[i]
		r, err := p.broker.Replicas.TargetIn(br.replica, &p.message, br.targets[0])
		if err == nil {
			if !r.Log.InMemory() {
				br.body = c
			}
			err = r.Log.Propose(br)
		}
		switch {
		case errors.Is(err, engine.ErrQueueGone):
			br.Done(logapi.Answer{Code: machine.AnswerGone}, nil)
		case err != nil:
			br.Done(logapi.Answer{}, err)
		}
	}
}

func (br *branch) AppendTo(dst []byte) []byte {
	head, body := br.AppendHead(dst)
	return append(head, body...)
}

// AppendHead lets the log of a cluster copy the body outside its lock, see logapi.Proposal.
func (br *branch) AppendHead(dst []byte) (head, body []byte) {
	p := br.tally.p
	dst = model.AppendHeader(dst, model.CmdEnqueue, p.at)
	dst = model.AppendTargets(dst, br.targets)
	return model.AppendHead(dst, &p.message, br.body, p.id)
}

func (br *branch) Durable() bool { return true }

// Early implements localengine.Early.
func (br *branch) Early() bool { return true }

// UseReserve is like that of the publication.
func (br *branch) UseReserve() { br.usesReserve = true }

// Moves implements storage.Mover.
func (br *branch) Moves() bool { return br.usesReserve }

// Confirmed is that of the publication.
func (br *branch) Confirmed() bool { return br.tally.p.early }

// Park is that of the publication.
func (br *branch) Park() {
	br.tally.mu.Lock()
	defer br.tally.mu.Unlock()
	br.tally.p.Park()
}

// Yields is that of the publication.
func (br *branch) Yields() bool { return br.tally.p.Yields() }

// Patience implements storage.Impatient.
func (br *branch) Patience() context.Context { return br.tally.p.Patience() }

func (br *branch) Done(a logapi.Answer, err error) {
	t := br.tally
	if t.p.early && (err != nil || a.Code != machine.AnswerFull) {
		t.p.settled(br.targets...)
	}
	switch {
	case err != nil:
		t.record(func() { t.failLocked(br.targets[0], err) })
	case a.Code == machine.AnswerFull:
		t.refusedBy(a, br.targets)
	case a.Code == machine.AnswerOK:
		t.record(func() { t.storedLocked(len(br.targets), model.DecodeAcceptance(a.Data)) })
	default: // the queue is gone
		t.record(func() {})
	}
}

// fullError converts an AnswerFull to an error that names the full queues. It names no message group, since Stats and Health show it.
func (b *Broker) fullError(a logapi.Answer) error {
	_, refused, err := machine.DecodeRefused(a.Data)
	for _, refusal := range refused {
		why := backend.ErrQueueFull
		if refusal.Why == machine.RefusedGroupFull {
			why = backend.ErrGroupFull
		}
		if refusal.Why == machine.RefusedDuplicate {
			why = errtext.Errorf("%w: another job holds this unique ID; replay it when that job is done, or cancel one of them",
				engine.ErrPrecondition)
		}
		err = errors.Join(err, errtext.Errorf("queue %q: %w", b.QueueName(refusal.Queue), why))
	}
	return err
}
