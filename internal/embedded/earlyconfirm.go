package embedded

import (
	"slices"
	"sync"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
)

// With Env.FastTransient, a node confirms a transient message as soon as the logs of its queues have accepted the proposal. The publisher's
// own goroutine has routed and proposed it by then. So it gets every error of routing and of admission, and the message is ahead of
// whatever that goroutine proposes next. A copy of the publication waits for the answer, and keeps the share of the in-flight limit.
// earlybacklog.go lets later calls wait for those copies.

// earlyState says who gets the outcome of an earlyPublish.
type earlyState uint8

const (
	earlyProposing earlyState = iota // the publisher's goroutine is still proposing
	earlyConfirmed                   // the publisher has its confirm, so only the backlog learns the outcome
	earlyAwaited                     // the publisher gets the real outcome after all
	earlyFinished                    // the outcome is known
	earlyGone                        // the queues were gone before the confirm, so the publisher's goroutine routes again
)

// earlyPublish is the publisher of the copy.
type earlyPublish struct {
	pub    publication
	shares []share // one for each target, in their order; guarded by earlyBacklog.mu

	failedAt model.QueueID // the queue of a branch that has failed, or 0; written under tally.mu

	mu     sync.Mutex // guards below; taken before earlyBacklog.mu
	state  earlyState
	caller *publication // nil after the confirm, since its owner may reuse it
}

// submitEarly proposes a copy of p, which is routed, and confirms p unless the copy has failed by then.
func (p *publication) submitEarly() {
	b := p.broker
	e := &earlyPublish{caller: p}
	c := &e.pub
	c.broker = b
	c.owner = e
	c.early = true
	c.id = p.id
	c.message = p.message
	c.message.CloneContent() // the publisher may reuse it after the confirm, and it may have to be proposed again
	// p itself is routed again if its queues turn out to be gone before the confirm.
	if p.borrowed {
		p.borrowed = false
		p.message.ShareContent(&c.message)
	}
	c.at = p.at
	c.ctx = p.ctx
	c.targets = append(c.few[:0], p.targets...)
	p.passAdmissionTo(c)
	b.early.add(e)
	if r := c.replicaOfTargets(nil); r != nil {
		c.proposeTo(r)
	}
	switch e.decide() {
	case earlyConfirmed:
		p.countConfirm()
		p.report(nil)
	case earlyGone:
		e.handBack(p)
		if _, err := p.routeAgain(); err != nil {
			p.finish(err)
			return
		}
		p.submit()
	case earlyProposing, earlyAwaited, earlyFinished:
	}
}

// passAdmissionTo moves what p holds at the gate to another publication of the same message.
func (p *publication) passAdmissionTo(to *publication) {
	to.reserved = p.reserved
	to.waitsForRoom = p.waitsForRoom
	p.reserved = false
	p.waitsForRoom = false
}

// decide ends the state earlyProposing. It checks the lease only now, because proposing may have waited for room in the log.
func (e *earlyPublish) decide() earlyState {
	b, t := e.pub.broker, e.pub.tally.Load()
	confirms := b.Replicas.MayConfirmEarly() && (t == nil || !t.hasFailed())
	e.mu.Lock()
	defer e.mu.Unlock()
	switch {
	case e.state != earlyProposing:
	case confirms && b.early.confirm():
		e.state = earlyConfirmed
		e.caller = nil
	default:
		e.state = earlyAwaited
	}
	return e.state
}

// handBack ends e without an outcome, so that the caller's publication can be routed again.
func (e *earlyPublish) handBack(caller *publication) {
	e.pub.passAdmissionTo(caller)
	e.pub.broker.early.remove(e)
}

// advance moves e to a state unless it is confirmed. It returns the previous state, and the caller's publication.
func (e *earlyPublish) advance(to earlyState) (earlyState, *publication) {
	e.mu.Lock()
	defer e.mu.Unlock()
	was := e.state
	if was != earlyConfirmed {
		e.state = to
	}
	return was, e.caller
}

func (e *earlyPublish) published(c *publication, err error) {
	backlog := &c.broker.early
	was, caller := e.advance(earlyFinished)
	if was == earlyConfirmed {
		backlog.finish(e, err)
		return
	}
	backlog.remove(e)
	if err == nil {
		caller.duplicate = c.duplicate
		caller.addedTo = c.addedTo
		caller.countConfirm()
	}
	caller.report(err)
}

// gone is called when all targets have turned out to be deleted. It does not block.
//
// A confirmed message normally ends with its queues. But only changes of bindings wait for all nodes, so a queue that is addressed by its
// name may have been replaced before the publish began. Such a message is sent once more. One that has waited for the end of a DeleteIf is
// not, because later messages would be ahead of it.
func (e *earlyPublish) gone() {
	c := &e.pub
	switch was, caller := e.advance(earlyGone); {
	case was == earlyProposing:
	case was == earlyAwaited:
		e.handBack(caller)
		go caller.retry() // see publication.Done
	case namesOneQueue(&c.message) && c.tally.Load() == nil && c.targets[0] == e.shares[0].queue:
		c.broker.early.resendLater(e)
	default:
		c.finish(engine.ErrQueueGone)
	}
}

// namesOneQueue reports whether the routing key of m is the name of its only queue.
func namesOneQueue(m *model.Message) bool { return m.Exchange == "" && len(m.MoreKeys) == 0 }

// resend proposes a confirmed message to the successor of its queue. The topology must be current.
func (e *earlyPublish) resend() {
	c := &e.pub
	targets, _ := c.broker.route(&c.message, c.id, nil) // the default exchange has no errors
	if len(targets) == 0 || slices.Equal(targets, c.targets) {
		c.finish(engine.ErrQueueGone)
		return
	}
	c.ctx = nil
	c.at = c.broker.Now()
	c.targets = targets
	if r := c.replicaOfTargets(nil); r != nil {
		c.proposeTo(r)
	}
}

// settled tells the calls that wait for p that some of its targets have answered. It does nothing unless p is a copy.
func (p *publication) settled(targets ...model.QueueID) {
	if e, ok := p.owner.(*earlyPublish); ok {
		p.broker.early.removeFrom(e, targets)
	}
}
