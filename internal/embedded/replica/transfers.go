package replica

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// Transfers moves messages from this replica to another one: dead letters, replayed dead letters, runs of schedules, and the event batches
// of flows.
//
// No command spans two logs. So the source keeps a transfer pending until the target has stored it, and sends it again after an
// interruption. The target keeps a receipt, by which it recognizes the repeat. internal/machine/receipts.go has the target's side.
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

// Dying looks up such a message. It is for the leader, and asks no host.
func (t *Transfers) Dying(queue model.QueueID, seq uint64) (d Dying, err error) {
	t.state.InQueue(queue, func(q *machine.Queue) {
		d = Dying{Position: q.DyingPosition(seq), Copies: q.CopiesOf(seq)}
	})
	d.Carried, err = t.readCarried(queue, d.Position)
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

// Send stores the message of a pending transfer in a queue of another replica, and returns the answer, which is that of an enqueue. message
// appends the encoded message.
//
// In a cluster whose nodes all take calls, Send is idempotent, whichever node repeats it. Elsewhere a repeat stores a duplicate.
func (t *Transfers) Send(
	ctx context.Context, id model.TransferID, to *Replica, queue model.QueueID, message func([]byte) []byte,
) (logapi.Answer, error) {
	how := commandlog.Durably
	if id.IsDeadLetter() { // otherwise rejected messages would keep the disk full
		how = commandlog.DurablyEvenIfLow
	}
	if !t.hasReceipts() && t.mustNameOrigin(id, to, queue) {
		kind := id.Kind
		if kind == model.TransferRetry { // without a receipt it waits for room, as a replay does
			kind = model.TransferReplay
		}
		return to.Log.Call(ctx, how, func(dst []byte, at model.Instant) []byte {
			return message(machine.AppendBareTransfer(dst, at, kind, queue))
		})
	}
	if !t.hasReceipts() {
		return sendWithoutReceipt(ctx, how, to, queue, message)
	}
	if err := to.Transfers.PassOnRules(ctx, t.state.Rules()); err != nil {
		return logapi.Answer{}, err
	}
	for {
		pending, index, err := t.isPending(ctx, id)
		if !pending {
			return logapi.Answer{}, cmp.Or(err, ErrNotPending)
		}
		if index != 0 {
			if to.Log.Stalled() { // otherwise each retry would leave another copy waiting for the group
				return logapi.Answer{}, commandlog.ErrStalled
			}
			receipt := model.Receipt{Source: t.log.Number(), Transfer: id, Queue: queue, Seen: index}
			a, _, err := to.Log.CallUnlessStalled(ctx, how, func(dst []byte, at model.Instant) []byte {
				return message(machine.AppendTransfer(dst, at, receipt))
			})
			if err != nil || a.Code != machine.AnswerStale {
				return a, err
			}
		}
		if _, _, err := t.log.CallUnlessStalled(ctx, commandlog.Lazily, machine.AppendTick); err != nil { // catch up, for a newer index
			return logapi.Answer{}, err
		}
	}
}

// hasReceipts reports whether Send is idempotent. A cluster may have an overlay in memory that is left from before it was upgraded.
func (t *Transfers) hasReceipts() bool {
	return t.env.Mode.AnyNode() && (!t.log.InMemory() || t.log.IsLocal())
}

// mustNameOrigin reports whether a queue would mistake a transfer that comes as an ordinary publish. The due message of a delayed exchange
// looks like a new message, and a replayed message like a dead letter.
func (t *Transfers) mustNameOrigin(id model.TransferID, to *Replica, queue model.QueueID) bool {
	if id.Kind == model.TransferReplay {
		return t.env.Mode.Alone() || to.State.Rules() >= machine.RulesSafeDefaults
	}
	def, _ := t.env.Routes.Load().QueueByID(queue)
	if id.Kind == model.TransferRetry {
		return def.Evicts() && to.State.Rules() >= machine.RulesSafeDefaults
	}
	return id.IsDeadLetter() && def.GroupMaxMessages != 0 && !t.env.Mode.AnyNode()
}

// sendWithoutReceipt stores a copy by an ordinary publish. Unless the message is a dead letter, a full queue takes it for one.
func sendWithoutReceipt(
	ctx context.Context, how commandlog.Durability, to *Replica, queue model.QueueID, message func([]byte) []byte,
) (logapi.Answer, error) {
	target := []model.QueueID{queue}
	a, err := to.Log.Call(ctx, how, func(dst []byte, at model.Instant) []byte {
		return message(model.AppendTargets(model.AppendHeader(dst, model.CmdEnqueue, at), target))
	})
	if err != nil || a.Code != machine.AnswerFull {
		return a, err
	}
	_, refused, err := machine.DecodeRefused(a.Data)
	switch {
	case err != nil || len(refused) != 1:
	case refused[0].DeadLettered(): // a retry would make another dead letter
		return logapi.Answer{Code: machine.AnswerOK}, nil
	case refused[0].Why == machine.RefusedWaits: // a retry would wait behind the turn of this attempt for ever
		return to.Log.Call(ctx, how, func(dst []byte, at model.Instant) []byte {
			return message(model.AppendTargets(machine.AppendBlockedEnqueue(dst, at, refused[0].Turn, true), target))
		})
	}
	return a, err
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
