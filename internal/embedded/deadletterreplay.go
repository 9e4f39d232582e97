package embedded

import (
	"context"
	"errors"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/payload"
)

// replayMove is the move of one dead letter back to the queue where it died.
type replayMove struct {
	backend.Revision
	broker  *Broker
	source  *replica.Replica
	call    *commandlog.PendingCall // not nil while the answer is outstanding
	copy    *replayCopy             // not nil while the message waits for copyAll
	carried model.Carried
	outcome *backend.ReplayOutcome

	stepQueue *model.QueueDef // for the retry of a flow: the queue of the step, wherever its dead letter has died since; otherwise nil
}

func (b *Broker) Replay(ctx context.Context, revisions []backend.Revision) ([]backend.ReplayOutcome, error) {
	outcomes := make([]backend.ReplayOutcome, len(revisions))
	moves := make([]replayMove, len(revisions))
	for i := range moves {
		moves[i] = replayMove{Revision: revisions[i], broker: b, outcome: &outcomes[i]}
	}
	return outcomes, replayAll(ctx, moves)
}

// replayAll proposes all moves before it waits for the first, so that they share an fsync.
func replayAll(ctx context.Context, moves []replayMove) (err error) {
	for i, bytes := 0, 0; i < len(moves) && err == nil; i++ {
		err = ctx.Err()
		if err == nil {
			err = moves[i].start(ctx)
		}
		if c := moves[i].copy; c != nil {
			bytes += len(c.transfer.Message)
		}
		if err == nil && bytes >= maxInboundBytes { // the caller's limit on the bodies does not cover their journals
			err = copyAll(ctx, moves)
			bytes = 0
		}
	}
	for more := true; more; { // a move starts again if its message was edited
		if err == nil {
			err = copyAll(ctx, moves)
		}
		more = false
		for i := range moves { // also after an error, because these messages may have moved
			err = firstFailure(err, moves[i].wait(ctx))
			more = more || moves[i].copy != nil
		}
		more = more && err == nil
	}
	return err
}

// firstFailure returns the first of two errors, which also says if the second leaves a move in doubt.
func firstFailure(first, second error) error {
	switch {
	case first == nil:
		return second
	case errors.Is(second, engine.ErrUnknownOutcome):
		return backend.UnknownOutcome(first)
	}
	return first
}

// death returns the death that the move undoes.
func (m *replayMove) death() *model.Death {
	for i := range m.Deaths {
		if m.stepQueue != nil && m.Deaths[i].Queue == m.stepQueue.DeclaredName() {
			return &m.Deaths[i]
		}
	}
	return &m.Deaths[0]
}

// target returns the queue that gets the message, or 0 if that was deleted.
func (m *replayMove) target() model.QueueID {
	if m.stepQueue != nil {
		return m.stepQueue.ID
	}
	if def, ok := m.broker.Routes.Load().Queue(m.death().Queue); ok && def.IsDelayQueue() { // no routing key names such a queue
		return def.ID
	}
	back := model.Message{RoutingKey: m.death().Queue, GroupID: m.Message.GroupID, ID: m.Message.ID}
	if found, _ := m.broker.Routes.Load().RouteMessage(&back); len(found) == 1 {
		return found[0]
	}
	return 0
}

// start proposes the move. If the target is in another log, it leaves that to copyAll.
func (m *replayMove) start(ctx context.Context) (err error) {
	var there *replica.Replica
	target := m.target()
	if target != 0 {
		there = m.broker.Replicas.Of(target)
	}
	if there == nil {
		return m.answered(ctx, logapi.Answer{Code: machine.AnswerGone})
	}
	m.source, err = m.broker.holderOf(m.Locator)
	if err != nil {
		return err
	}
	now, err := m.source.Browser.Locate(ctx, m.QueueID, m.Position)
	if err != nil && !errors.Is(err, engine.ErrNotFound) && !errors.Is(err, engine.ErrQueueGone) { // the command gets those errors too
		return err
	}
	m.carried, err = m.source.Browser.Carried(ctx, &now)
	if errors.Is(err, engine.ErrStorage) {
		m.outcome.Failure = errtext.Errorf("message %d: %w", now.Position.Number(), err)
		return nil
	} else if err != nil {
		return err
	}
	defer func() { m.carried = model.Carried{} }()              // it may be large, and m lives until the end of its batch
	if _, suspended := m.carried.Journal.Pending(); suspended { // it was replayed before, and is being worked on
		m.outcome.Skipped = true
		return nil
	}
	body := there.Log.Compress(m.Message.Body)
	defer payload.Release(body)
	if m.source != there {
		if now.Entry.Ref != m.Ref { // it is gone, or was edited
			return m.again(ctx)
		}
		m.copy = m.copyTo(there, target, body)
		return nil
	}
	c := model.Change{Queue: m.QueueID, Position: m.Position, What: model.ChangeReplay, Ref: m.Ref}
	m.call, err = m.source.Log.Begin(ctx, commandlog.Durably, func(dst []byte, at model.Instant) []byte {
		return m.appendMessage(model.AppendTargets(c.AppendTo(dst, at), []model.QueueID{target}), body)
	})
	return err
}

// appendMessage appends the message as it was before it died.
func (m *replayMove) appendMessage(dst []byte, body *model.Compressed) []byte {
	before := m.Message
	before.Exchange = m.death().Exchange
	before.RoutingKey = m.death().RoutingKey
	before.DeliverAt = time.Time{}
	return model.AppendResumed(dst, &before, body, model.MessageID{}, m.Deaths, m.carried)
}

// wait returns when no answer is outstanding.
func (m *replayMove) wait(ctx context.Context) error {
	for m.call != nil {
		a, err := m.call.Wait()
		m.call = nil
		if err == nil {
			err = m.answered(ctx, a)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// answered sets the outcome, or starts again if the message was edited after it was read.
func (m *replayMove) answered(ctx context.Context, a logapi.Answer) error {
	switch a.Code {
	case machine.AnswerOK:
		m.outcome.Moved = true
	case machine.AnswerAbsent, machine.AnswerNotWaiting:
		m.outcome.Skipped = true
	case machine.AnswerStale:
		return m.again(ctx)
	case machine.AnswerFull:
		m.outcome.Failure = m.broker.fullError(a)
	default:
		m.outcome.Failure = errtext.Errorf("queue %q, where it died: %w", m.death().Queue, engine.ErrQueueGone)
	}
	return nil
}

// again rereads a message that has changed, and restarts its move.
func (m *replayMove) again(ctx context.Context) error {
	now, err := m.broker.Peek(ctx, m.Locator)
	switch {
	case errors.Is(err, engine.ErrNotFound):
		m.outcome.Skipped = true
	case err != nil:
		return err
	case now.Err != nil:
		m.outcome.Failure = errtext.Errorf("message %d: %w", now.Position.Number(), now.Err)
	default:
		m.Position = now.Position
		m.Ref = now.Entry.Ref
		m.Message = now.Message
		m.Deaths = now.Deaths
		return m.start(ctx)
	}
	return nil
}
