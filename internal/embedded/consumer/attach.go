package consumer

import (
	"cmp"
	"context"
	"errors"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// attachState says how far the attach of a consumer has come.
//
// A snapshot, or the first batch of a host's feed, may lack the queue of a consumer. If the consumer was attached before, the queue has
// been deleted. But while its attach is under way, that state may just as well be older than the queue: a node that has just started has
// seen no command of the group yet, so it accepts a host that is still catching up.
type attachState uint8

const (
	attachDone     attachState = iota
	attachPending              // the answer has not been read yet
	attachInDoubt              // as attachPending, and a state without the queue has come meanwhile
	attachExpelled             // as attachPending, and expelLocked has ended the consumer meanwhile
)

// attachDurability returns the durability of the commands that attach and detach a consumer. With a single active consumer they are
// fsynced. A full disk still takes them, because consumers free space.
func attachDurability(d *model.QueueDef) commandlog.Durability {
	if d.SingleActiveConsumer {
		return commandlog.DurablyEvenIfFull
	}
	return commandlog.Lazily
}

// Attach attaches a new consumer to a queue. The listener may get deliveries before Attach returns.
func (s *Set) Attach(ctx context.Context, def model.QueueDef, opts backend.AttachOptions, listener backend.Listener) (*Consumer, error) {
	return s.AttachLeased(ctx, def, opts, model.ClientLease{}, listener)
}

// AttachLeased is Attach for a consumer that may have a lease.
func (s *Set) AttachLeased(
	ctx context.Context, def model.QueueDef, opts backend.AttachOptions, lease model.ClientLease, listener backend.Listener,
) (*Consumer, error) {
	if err := s.cluster.UnlessDiskFull(ctx, s.replica.AwaitServing); errors.Is(err, engine.ErrQueueGone) {
		return nil, engine.ErrNotFound
	} else if err != nil {
		return nil, err
	}
	c := s.newConsumer(def, opts, listener)
	if c.id == 0 {
		return nil, backend.ErrSessionLost
	}
	c.lease.ClientLease = lease
	c.outage.outlasts = c.outage.outlasts && !c.leased() // its client claims it elsewhere
	c.inSet.attach = attachPending
	s.add(c) // before the command, because deliveries may come before its answer
	s.replica.PaceFor(ctx, opts.Prefetch)
	how := c.startDurability(attachDurability(&def))
	answer, pending, err := s.log.CallUnlessStalled(ctx, how, c.attachCommand())
	if pending != nil {
		c.attachLater(pending)
		return c, nil
	}
	for err == nil && answer.Code == machine.AnswerLater { // a DeleteIf is under way
		err = s.replica.AwaitUnsealed(ctx, def.ID)
		if err == nil {
			answer, err = s.log.Call(ctx, how, c.attachCommand())
		}
	}
	if err == nil {
		switch answer.Code {
		case machine.AnswerOK:
			c.attachAnswered()
			s.replica.FinishSteps(ctx, def.ID)
			if c.session().Err() != nil { // the lease has lapsed meanwhile
				s.remove(c)
				c.leaveExpelled()
				return nil, backend.ErrSessionLost
			}
			c.markAttached()
			return c, nil
		case machine.AnswerGone:
			err = engine.ErrNotFound
		case machine.AnswerHeld:
			err = errtext.Errorf("%w: it has another consumer, and one of the two is exclusive", engine.ErrInUse)
		case machine.AnswerTooMany:
			err = errtext.Errorf("%w consumers, limit %d", engine.ErrTooMany, machine.MaxConsumers)
		default:
			err = engine.ErrClosed
		}
	}
	if errors.Is(err, engine.ErrUnknownOutcome) && !s.log.QueueGone() {
		// The command may still be applied, so a detach has to follow it. The goroutine ends with the answer to that detach.
		go func() { _ = c.Close() }()
		return nil, err
	}
	s.remove(c)
	err = s.log.OrGone(err)
	if errors.Is(err, engine.ErrQueueGone) || s.log.QueueGone() {
		err = engine.ErrNotFound
	}
	return nil, err
}

func (c *Consumer) attachCommand() commandlog.Encoder {
	attach := machine.Attach{
		Queue: c.queue.ID, Consumer: c.id, Prefetch: cmp.Or(c.credit, c.prefetch.Load()), Priority: c.priority, Exclusive: c.exclusive,
	}
	if c.lease == (leaseState{}) {
		return attach.AppendTo
	}
	return machine.AttachLeased{Attach: attach, ClientLease: c.lease.ClientLease, LastTag: c.lease.lastTag}.AppendTo
}

// nameWorker tells a queue with a history which process c serves.
func (c *Consumer) nameWorker() {
	if !c.queue.KeepsHistory() {
		return
	}
	name := c.env.Process()
	if other, ok := c.listener.(backend.Worker); ok {
		client := other.Client()
		name = backend.ProcessName(client.Program, client.Host, client.PID)
	}
	if c.id.OfAMQP() {
		name = "AMQP consumer " + c.id.String()
	}
	naming := machine.HistoryChange{Queue: c.queue.ID, Op: machine.NameWorker, Number: uint64(c.id), Name: model.ClipNote(name)}
	_ = c.log.PostAs(commandlog.LikeAnAck, naming.AppendTo) // after an error its attempts show its ID
}

// markAttached lets the listener hear of the end of c. The listener must not hear of a consumer whose attach has failed, because the caller
// may retry with the same listener.
func (c *Consumer) markAttached() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.attached = true
	if c.ended != nil {
		c.listener.Ended(c.ended)
	}
}

// attachLater treats a consumer of a stalled Raft group as attached. If the group refuses it when it is back, the consumer ends as if it
// had lost its session. Its owner then attaches again, and gets the real reason.
func (c *Consumer) attachLater(pending *commandlog.PendingCall) {
	c.markAttached()
	go func() { // ends with the answer, which comes at the latest when the log is closed
		<-pending.Answered()
		answer, err := pending.Wait()
		refused := err == nil && answer.Code != machine.AnswerOK
		if refused || err != nil && !errors.Is(err, engine.ErrUnknownOutcome) {
			c.end(backend.ErrSessionLost)
			return
		}
		c.attachAnswered()
	}()
}

// attachAnswered is called when the attach has its answer. If the queue is in doubt, it checks in a state that is no older than that
// answer.
func (c *Consumer) attachAnswered() {
	c.nameWorker()
	c.state.Lock()
	before := c.inSet.attach
	c.inSet.attach = attachDone
	c.state.Unlock()
	if before == attachExpelled {
		c.leaveExpelled()
	}
	if before != attachInDoubt {
		return
	}
	go func() { // ends with the reply, or with the session of c
		// Hosts of every release know this call, and it fails for a queue that they lack.
		if _, err := c.Seen(""); errors.Is(err, engine.ErrQueueGone) {
			c.state.Lock()
			defer c.state.Unlock()
			c.set.endLocked(c, engine.ErrQueueGone)
		}
	}()
}

// queueMissingLocked is called when a snapshot, or the first batch of a feed, lacks the queue of c.
func (s *Set) queueMissingLocked(c *Consumer) {
	if c.inSet.attach == attachDone {
		s.endLocked(c, engine.ErrQueueGone)
	} else {
		c.inSet.attach = attachInDoubt
	}
}
