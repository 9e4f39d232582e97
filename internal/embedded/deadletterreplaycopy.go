package embedded

import (
	"context"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// replayCopy is the replay of a message to a queue in another replica: it stores a copy there, and then removes the original. In a cluster,
// a crash in between leaves the message in both queues.
type replayCopy struct {
	to       *replica.Replica
	transfer replica.Transfer
	remove   model.Change

	sent    bool // transfer has its outcome
	removal *commandlog.PendingCall
	removed logapi.Answer
	err     error // of the removal
}

func (m *replayMove) copyTo(there *replica.Replica, target model.QueueID, body *model.Compressed) *replayCopy {
	id := model.ReplayTransfer(m.QueueID, m.Position.Number(), m.Ref)
	if m.stepQueue != nil {
		id.Kind = model.TransferRetry
	}
	return &replayCopy{
		to:       there,
		transfer: replica.Transfer{Source: m.source, ID: id, Queue: target, Message: m.appendMessage(nil, body)},
		remove:   model.Change{Queue: m.QueueID, Position: m.Position, What: model.ChangeReplayed, To: target},
	}
}

// copyAll completes the moves that have a replayCopy, or starts them again.
//
// The transfers that are on their way go on after ctx has ended. Otherwise their messages would stay in both queues, and without receipts
// the next replay would take the copies for duplicates.
func copyAll(ctx context.Context, moves []replayMove) (err error) {
	var copying []*replayMove
	var copies []*replayCopy
	for i := range moves {
		if m := &moves[i]; m.copy != nil {
			copying = append(copying, m)
			copies = append(copies, m.copy)
			m.copy = nil
		}
	}
	if len(copies) == 0 {
		return nil
	}
	b, done := moves[0].broker, make(chan struct{})
	go func() { // ends with the broker at the latest; nothing waits for it after ctx has ended
		defer close(done)
		storeAndRemove(b, copies, ctx.Done())
	}()
	select {
	case <-done:
	case <-ctx.Done():
		return backend.UnknownOutcome(ctx.Err())
	}
	for i, m := range copying {
		err = firstFailure(err, m.copied(ctx, copies[i]))
	}
	if err != nil && b.Running.Err() != nil {
		return backend.UnknownOutcome(b.Closed())
	}
	return firstFailure(err, unsentErr(ctx, copies))
}

// unsentErr returns the error of ctx if its end has kept a copy from being sent.
func unsentErr(ctx context.Context, copies []*replayCopy) error {
	for _, c := range copies {
		if !c.sent {
			return ctx.Err()
		}
	}
	return nil
}

// storeAndRemove stores the copies and removes their originals. It begins no further window once stop is closed.
func storeAndRemove(b *Broker, copies []*replayCopy, stop <-chan struct{}) {
	set, byTarget := transferSet{}, map[*replica.Replica][]*replayCopy{}
	for _, c := range copies {
		set[c.to] = append(set[c.to], c.transfer)
		byTarget[c.to] = append(byTarget[c.to], c)
	}
	set.store(b.Running, b, func(to *replica.Replica, i int) bool {
		c := byTarget[to][i]
		c.transfer = set[to][i]
		c.sent = true
		if c.transfer.Stored() {
			c.removal, c.err = c.transfer.Source.Log.Begin(b.Running, commandlog.DurablyEvenIfFull, c.remove.AppendTo)
		}
		select {
		case <-stop:
			return false
		default:
			return c.err == nil
		}
	})
	for _, c := range copies {
		if c.removal != nil {
			c.removed, c.err = c.removal.Wait()
		}
	}
}

// copied sets the outcome of a move, or starts it again.
func (m *replayMove) copied(ctx context.Context, c *replayCopy) error {
	switch x := &c.transfer; {
	case !c.sent:
		return nil
	case x.Failed():
		return x.Err
	case x.Err != nil: // it is not pending
		return m.again(ctx)
	case !x.Stored():
		return m.answered(ctx, x.Answer)
	case c.err != nil:
		return backend.UnknownOutcome(c.err)
	}
	// If the original is gone, another Replay has made the same copy, and counts it.
	m.outcome.Skipped = c.removed.Code == machine.AnswerAbsent && m.broker.Mode.AnyNode()
	m.outcome.Moved = !m.outcome.Skipped
	return nil
}
