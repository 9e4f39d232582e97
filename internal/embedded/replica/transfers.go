package replica

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/payload"
)

// Transfers moves messages from this replica to another one: dead letters, replayed dead letters, runs of schedules, and the event batches
// of flows.
//
// No command spans two logs. So the source keeps a transfer pending until the target has stored it, and sends it again after an
// interruption. The target keeps a receipt, by which it recognizes the repeat. internal/machine/receipts.go has the target's side, and
// transferwindow.go sends the messages.
type Transfers struct {
	core
	hasRules atomic.Bool // PassOnRules has seen that the log follows machine.RulesDurable
}

// ErrNotPending means that the source has completed or dropped the transfer meanwhile.
var ErrNotPending = errors.New("the transfer is not pending any more")

// PendingTransfers says which of some transfers are still pending in their source. It is the result of a host call, which fixes the names
// of its fields.
type PendingTransfers struct {
	Owed  []bool // for each transfer, whether it is pending
	Index uint64 // the source's log index at that moment; 0 if it is not known
}

func transfersOf(r *Replica) *Transfers { return &r.Transfers }

var callPending = newHostCall("owing", transfersOf, (*Transfers).lookUp)

func (t *Transfers) lookUp(_ context.Context, encoded []byte) (p PendingTransfers, _ error) {
	ids, err := model.DecodeTransferIDs(encoded)
	t.state.Lock()
	defer t.state.Unlock()
	for _, id := range ids {
		p.Owed = append(p.Owed, t.state.MachineLocked().TransferPending(id))
	}
	p.Index = t.state.IndexLocked()
	return p, err
}

// Pending looks up some transfers. ok is false if the replica is a proxy and no host replies soon.
func (t *Transfers) Pending(ids []model.TransferID) (p PendingTransfers, ok bool) {
	return callPending.try(t, model.AppendTransferIDs(nil, ids...))
}

// isPending is Pending for one transfer, and waits for a host until ctx ends.
func (t *Transfers) isPending(ctx context.Context, id model.TransferID) (pending bool, index uint64, _ error) {
	p, err := callPending.do(ctx, t, model.AppendTransferIDs(nil, id))
	return err == nil && p.Owed[0], p.Index, err
}

// IsDying reports whether a message still waits to be dead-lettered. It is for the leader, and asks no host.
func (t *Transfers) IsDying(queue model.QueueID, seq uint64) bool {
	t.state.Lock()
	defer t.state.Unlock()
	return t.state.MachineLocked().TransferPending(model.DeadLetterTransfer(queue, seq))
}

// Dying is what a queue knows about a message that waits to be dead-lettered.
type Dying struct {
	Position model.Position
	Carried  model.Carried   // its progress, its journal and its attempts, which its dead letter keeps
	Copies   []model.QueueID // the targets in the same log that have stored it
}

// Dying looks up such a message, and returns ErrNotPending if it has left. It is for the leader, and asks no host. During a burst the log
// mostly holds the replica lock, so Dying takes it only once.
func (t *Transfers) Dying(queue model.QueueID, seq uint64) (d Dying, err error) {
	dies := false
	err = t.readValues(queue, func(q *machine.Queue) func(*payload.Values) {
		position, stored, pins, found := q.DyingRecord(seq)
		dies = found
		d = Dying{Position: position, Copies: q.CopiesOf(seq)}
		if stored == (model.Carried{}) {
			return nil
		}
		return func(v *payload.Values) { d.Carried = v.Carried(stored, pins) }
	})
	if !dies {
		return d, ErrNotPending
	}
	return d, err
}

// PassOnRules makes the Raft group of t follow machine.RulesDurable, if the sender of a step already follows those rules. The leader of
// the group does that too, but may be late, and the step's flow would then never hear of its dead letter.
func (t *Transfers) PassOnRules(ctx context.Context, ofSender machine.Rules) error {
	if ofSender < machine.RulesDurable || !t.env.Mode.AnyNode() || t.hasRules.Load() {
		return nil
	}
	if t.state.Rules() < machine.RulesDurable { // which is always so at a proxy
		if t.log.Stalled() {
			return commandlog.ErrStalled
		}
		if _, _, err := t.log.CallUnlessStalled(ctx, commandlog.LazilyEvenIfFull, machine.RulesDurable.AppendTo); err != nil {
			return err
		}
	}
	t.hasRules.Store(true)
	return nil
}

// EventBatch returns the batch of flow events that a queue of this replica has for another queue.
func (t *Transfers) EventBatch(from, to model.QueueID) (batch machine.EventBatch, ok bool) {
	t.state.InQueue(from, func(q *machine.Queue) { batch, ok = q.EventBatch(to) })
	return batch, ok
}

// SendEventBatch stores a batch in the replica of its destination, and then removes it from this replica. It is idempotent, whichever node
// repeats it. The error is ErrQueueGone if the destination was deleted.
func (t *Transfers) SendEventBatch(ctx context.Context, batch *machine.EventBatch, to *Replica) error {
	if t.env.Mode.Alone() {
		return t.sendLocalEvents(ctx, batch, to)
	}
	if err := to.Transfers.PassOnRules(ctx, t.state.Rules()); err != nil {
		return err
	}
	parts, err := t.readMessages(batch)
	if err == nil {
		batch, err = t.readSignals(batch)
	}
	how := commandlog.DurablyEvenIfLow // otherwise released steps could keep the disk full
	if len(parts) == 0 {
		how = commandlog.DurablyEvenIfFull
	}
	for {
		pending, index, lookUpErr := t.isPending(ctx, batch.TransferID())
		if !pending { // an error of reading does not count then, since the messages of a delivered batch may be gone
			return lookUpErr
		}
		if err != nil {
			return err
		}
		a := logapi.Answer{Code: machine.AnswerStale}
		if index != 0 {
			if to.Log.Stalled() { // the queue may be deleted before the next attempt
				return commandlog.ErrStalled
			}
			receipt := model.Receipt{Source: t.log.Number(), Transfer: batch.TransferID(), Queue: batch.To, Seen: index}
			encode := func(dst []byte, at model.Instant) []byte { return batch.AppendTo(dst, at, receipt, parts) }
			a, _, err = to.Log.CallUnlessStalled(ctx, how, encode)
			if err != nil {
				return err
			}
		}
		switch a.Code {
		case machine.AnswerOK:
			_, err = t.log.Call(ctx, commandlog.LazilyEvenIfFull, batch.AppendDelivered)
			return err
		case machine.AnswerGone:
			return engine.ErrQueueGone
		case machine.AnswerFull:
			err = errors.Join(to.Log.AwaitCurrent(ctx), to.Queues.AwaitUnsealed(ctx, batch.To))
		default:
			_, err = t.log.Call(ctx, commandlog.LazilyEvenIfFull, machine.AppendTick) // catch up, for a newer index
		}
	}
}

// sendLocalEvents is SendEventBatch between the log of a single process and one of its transient queues.
func (t *Transfers) sendLocalEvents(ctx context.Context, batch *machine.EventBatch, to *Replica) error {
	a, err := to.Log.Call(ctx, commandlog.LazilyEvenIfFull, batch.AppendLocal)
	switch {
	case err != nil:
		return err
	case a.Code == machine.AnswerGone:
		return engine.ErrQueueGone
	}
	_, err = t.log.Call(ctx, commandlog.LazilyEvenIfFull, batch.AppendDelivered)
	return err
}

// readMessages returns the messages of a batch as they are stored. Consecutive messages mostly share a command, which is then read once.
func (t *Transfers) readMessages(batch *machine.EventBatch) (parts [][]byte, err error) {
	var cmd []byte
	var read logapi.Ref
	for ref, n := range batch.Messages {
		if ref != read {
			cmd, err = t.log.Engine().Read(ref, 0, cmd[:0])
			if err != nil {
				return nil, err
			}
			read = ref
		}
		part, err := model.PartOf(cmd, n)
		if err != nil {
			return nil, err
		}
		parts = append(parts, append([]byte(nil), part...))
	}
	return parts, nil
}
