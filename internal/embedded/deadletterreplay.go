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
	for i := 0; i < len(moves) && err == nil; i++ {
		err = ctx.Err()
		if err == nil {
			err = moves[i].start(ctx)
		}
	}
	for i := range moves { // also after an error, because these messages may have moved
		switch failed := moves[i].wait(ctx); {
		case err == nil:
			err = failed
		case errors.Is(failed, engine.ErrUnknownOutcome):
			err = backend.UnknownOutcome(err)
		}
	}
	return err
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

// start proposes the move. If the target is in another log it also completes the move.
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
		return m.copyTo(ctx, there, target, body)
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

// copyTo moves the message to a queue in another replica: it stores a copy there, and then removes the original. In a cluster, an
// interruption leaves the message in both queues.
func (m *replayMove) copyTo(ctx context.Context, there *replica.Replica, target model.QueueID, body *model.Compressed) error {
	// The target cannot check that the message is unchanged.
	if now, err := m.source.Browser.Locate(ctx, m.QueueID, m.Position); err != nil || now.Entry.Ref != m.Ref {
		return m.again(ctx)
	}
	transfer := model.ReplayTransfer(m.QueueID, m.Position.Number(), m.Ref)
	if m.stepQueue != nil {
		transfer.Kind = model.TransferRetry
	}
	message := m.appendMessage(nil, body)
	remove := model.Change{Queue: m.QueueID, Position: m.Position, What: model.ChangeReplayed, To: target}
	var stored, removed logapi.Answer
	err := m.runToEnd(ctx, func(ctx context.Context) (err error) {
		stored, err = m.source.Transfers.Send(ctx, transfer, there, target, func(dst []byte) []byte { return append(dst, message...) })
		if err != nil || stored.Code != machine.AnswerOK {
			return err
		}
		removed, err = m.source.Log.Call(ctx, commandlog.DurablyEvenIfFull, remove.AppendTo)
		if err != nil {
			return backend.UnknownOutcome(err)
		}
		return nil
	})
	switch {
	case errors.Is(err, replica.ErrNotPending):
		return m.again(ctx)
	case err != nil:
		return err
	case stored.Code != machine.AnswerOK:
		return m.answered(ctx, stored)
	}
	// If the original is gone, another Replay has made the same copy, and counts it.
	m.outcome.Skipped = removed.Code == machine.AnswerAbsent && m.broker.Mode.AnyNode()
	m.outcome.Moved = !m.outcome.Skipped
	return nil
}

// runToEnd calls move, which in a single process goes on after ctx has ended. There are no receipts there, so the next replay would take
// the copy of an interrupted move for a duplicate. The end of the process leaves no such pair, because one of the two queues is in memory.
func (m *replayMove) runToEnd(ctx context.Context, move func(context.Context) error) error {
	if !m.broker.Mode.Alone() {
		return move(ctx)
	}
	done := make(chan error, 1)
	go func() { done <- move(m.broker.Running) }() // ends with the broker at the latest; nothing waits for it after ctx has ended
	select {
	case err := <-done:
		if err != nil && m.broker.Running.Err() != nil {
			return backend.UnknownOutcome(m.broker.Closed())
		}
		return err
	case <-ctx.Done():
		return backend.UnknownOutcome(ctx.Err())
	}
}
