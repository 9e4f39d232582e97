package replica

import (
	"context"
	"slices"

	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// Transfer is a message on its way to a queue of another replica: a dead letter, a replayed one, or the message of a schedule's run. It may
// also be a dead letter that moves within its replica.
type Transfer struct {
	Source  *Replica
	ID      model.TransferID
	Queue   model.QueueID
	Message []byte // encoded
	Way     Way

	// Store sets the outcome. The answer is that of an enqueue, and is valid if Err is nil.
	Answer logapi.Answer
	Err    error

	seen uint64 // an index of the source's log at which the transfer was pending
	call *commandlog.PendingCall
}

// Way is the kind of command that stores a Transfer. A move needs no receipt, since its source is in the same machine.
type Way byte

// The values of Way.
const (
	// ByCopy leaves the source as it is.
	ByCopy Way = iota
	// ByMove removes the dead letter from its source in the same step.
	ByMove
	// ByPartialMove leaves the dead letter in its source for further targets, and notes the copy there.
	ByPartialMove
)

// Stored reports whether the queue has the message.
func (x *Transfer) Stored() bool { return x.Err == nil && x.Answer.Code == machine.AnswerOK }

// Failed reports whether an error has kept the message from its queue, or leaves that in doubt.
func (x *Transfer) Failed() bool { return x.Err != nil && x.Err != ErrNotPending } //nolint:errorlint // it is never wrapped

// durability lets a disk that is low on space take a dead letter. Otherwise rejected messages would keep it full.
func (x *Transfer) durability() commandlog.Durability {
	if x.Way != ByCopy {
		return commandlog.DurablyEarlyEvenIfLow
	}
	if x.ID.IsDeadLetter() {
		return commandlog.DurablyEvenIfLow
	}
	return commandlog.Durably
}

func (x *Transfer) receipt() model.Receipt {
	return model.Receipt{Source: x.Source.Log.Number(), Transfer: x.ID, Queue: x.Queue, Seen: x.seen}
}

// Store stores the messages of a window of transfers in queues of this replica, in order. It proposes them all before it waits for the
// first, so they share their commits. The result is how many of them have an outcome, at least one; the caller sends the others again.
//
// A transfer that has Failed is the last with an outcome. So is a dead letter that its queue refuses, and the queue then refuses all those
// behind it too. The dead letters of a window must therefore have one queue. More than one of them needs machine.RulesSafeDefaults.
//
// A window has either copies or moves. Store is idempotent for moves, and in a cluster whose nodes all take calls, whichever node repeats
// it. Elsewhere a repeat stores a duplicate, so only one transfer is in doubt at a time.
func (t *Transfers) Store(ctx context.Context, window []Transfer) (done int) {
	if window[0].Way != ByCopy {
		return t.proposeAndWait(ctx, window)
	}
	if i := slices.IndexFunc(window, func(x Transfer) bool { return !x.Source.Transfers.hasReceipts() }); i >= 0 {
		window = window[:max(i, 1)]
	}
	for {
		done += t.attempt(ctx, window[done:])
		last := &window[done-1]
		if last.Err != nil || last.Answer.Code != machine.AnswerStale {
			return done
		}
		_, _, last.Err = last.Source.Log.CallUnlessStalled(ctx, commandlog.Lazily, machine.AppendTick) // catch up, for a newer index
		if last.Err != nil {
			return done
		}
		done--
	}
}

// attempt is Store, but also ends at a transfer with AnswerStale.
func (t *Transfers) attempt(ctx context.Context, window []Transfer) (done int) {
	if err := lookUpWindow(ctx, window); err != nil {
		window[0].Err = err
		return 1
	}
	first := &window[0]
	if !first.Source.Transfers.hasReceipts() {
		if first.Err == nil {
			first.Answer, first.Err = t.storeWithoutReceipt(ctx, first)
		}
		return 1
	}
	if err := t.PassOnRules(ctx, first.Source.State.Rules()); err != nil {
		first.Err = err
		return 1
	}
	return t.proposeAndWait(ctx, window)
}

func (t *Transfers) proposeAndWait(ctx context.Context, window []Transfer) (done int) {
	window = window[:t.propose(ctx, window)]
	for i := range window {
		x := &window[i]
		if x.call != nil {
			x.Answer, _, x.Err = t.log.WaitUnlessStalled(x.call)
		}
		if x.Way != ByCopy && x.Err == nil {
			x.restateMove()
		}
		refused := x.Err == nil && !x.Stored()
		if x.Failed() || refused && (x.ID.IsDeadLetter() || x.Answer.Code == machine.AnswerStale) {
			return i + 1
		}
	}
	return len(window)
}

// restateMove turns the answer to a move into the outcome that a copy would have had.
func (x *Transfer) restateMove() {
	if x.Answer.Code == machine.AnswerStale {
		x.Err = ErrNotPending
	}
	if x.Answer.Code != machine.AnswerFull {
		return
	}
	taken, refused, err := machine.DecodeRefused(x.Answer.Data)
	switch {
	case err != nil:
		x.Err = err
	case taken > 0: // only machine.MoreTargets has refused it
		x.Answer = logapi.Answer{Code: machine.AnswerOK}
	case !slices.ContainsFunc(refused, func(no machine.Refusal) bool { return no.Queue == x.Queue }):
		x.Answer = logapi.Answer{Code: machine.AnswerGone}
	}
}

// lookUpWindow asks each source once which of its transfers are pending. It clears the outcomes of those, and gives ErrNotPending to the
// others.
func lookUpWindow(ctx context.Context, window []Transfer) error {
	var asked []*Replica
	for first := range window {
		source := window[first].Source
		if slices.Contains(asked, source) {
			continue
		}
		asked = append(asked, source)
		var ours []*Transfer
		var ids []byte
		for i := first; i < len(window); i++ {
			if x := &window[i]; x.Source == source {
				ours = append(ours, x)
				ids = model.AppendTransferIDs(ids, x.ID)
			}
		}
		pending, err := callPending.do(ctx, &source.Transfers, ids)
		if err != nil {
			return err
		}
		for i, x := range ours {
			*x = Transfer{Source: source, ID: x.ID, Queue: x.Queue, Message: x.Message, seen: pending.Index}
			if !pending.Owed[i] {
				x.Err = ErrNotPending
			}
		}
	}
	return nil
}

// propose proposes the pending transfers up to the first that cannot be proposed, which gets its outcome. It returns how far it has come.
func (t *Transfers) propose(ctx context.Context, window []Transfer) int {
	stalled := t.log.Stalled()
	var previous *Transfer
	for i := range window {
		x := &window[i]
		switch {
		case x.Err != nil:
			continue
		case stalled: // otherwise each retry would leave more copies waiting for the group
			x.Err = commandlog.ErrStalled
		case x.seen == 0 && x.Way == ByCopy:
			x.Answer.Code = machine.AnswerStale
		default:
			x.call, x.Err = t.log.Begin(ctx, x.durability(), x.encoder(previous))
		}
		if x.call == nil {
			return i + 1
		}
		if x.ID.IsDeadLetter() {
			previous = x
		}
	}
	return len(window)
}

// encoder encodes the command for x. previous is the transfer that it must not overtake, or nil.
func (x *Transfer) encoder(previous *Transfer) commandlog.Encoder {
	return func(dst []byte, at model.Instant) []byte {
		switch {
		case x.Way == ByCopy && previous == nil:
			dst = machine.AppendTransfer(dst, at, x.receipt())
		case x.Way == ByCopy:
			dst = machine.AppendNextTransfer(dst, at, x.receipt(), previous.receipt())
		case previous == nil:
			dst = x.appendMoveTargets(model.AppendMove(dst, at, model.QueueID(x.ID.From), x.ID.Which))
		default:
			dst = x.appendMoveTargets(model.AppendNextMove(dst, at, x.ID, previous.ID))
		}
		return append(dst, x.Message...)
	}
}

func (x *Transfer) appendMoveTargets(dst []byte) []byte {
	if x.Way == ByPartialMove {
		return model.AppendTargets(dst, []model.QueueID{x.Queue, machine.MoreTargets})
	}
	return model.AppendTargets(dst, []model.QueueID{x.Queue})
}

// hasReceipts reports whether the transfers from this replica are idempotent.
func (t *Transfers) hasReceipts() bool {
	return t.env.Mode.AnyNode() && (!t.log.InMemory() || t.log.IsLocal())
}

// storeWithoutReceipt stores a message by an ordinary publish, unless its queue must know where it comes from.
func (t *Transfers) storeWithoutReceipt(ctx context.Context, x *Transfer) (logapi.Answer, error) {
	call := func(start commandlog.Encoder) (logapi.Answer, error) {
		return t.log.Call(ctx, x.durability(), func(dst []byte, at model.Instant) []byte { return append(start(dst, at), x.Message...) })
	}
	if t.mustKnowOrigin(x) {
		kind := x.ID.Kind
		if kind == model.TransferRetry { // without a receipt it waits for room, as a replay does
			kind = model.TransferReplay
		}
		return call(func(dst []byte, at model.Instant) []byte { return machine.AppendBareTransfer(dst, at, kind, x.Queue) })
	}
	target := []model.QueueID{x.Queue}
	a, err := call(func(dst []byte, at model.Instant) []byte {
		return model.AppendTargets(model.AppendHeader(dst, model.CmdEnqueue, at), target)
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
		return call(func(dst []byte, at model.Instant) []byte {
			return model.AppendTargets(machine.AppendBlockedEnqueue(dst, at, refused[0].Turn, true), target)
		})
	}
	return a, err
}

// mustKnowOrigin reports whether a queue would mistake a transfer that comes as an ordinary publish. The due message of a delayed exchange
// looks like a new message, and a replayed message like a dead letter.
func (t *Transfers) mustKnowOrigin(x *Transfer) bool {
	if x.ID.Kind == model.TransferReplay {
		return t.env.Mode.Alone() || t.state.Rules() >= machine.RulesSafeDefaults
	}
	def, _ := t.env.Routes.Load().QueueByID(x.Queue)
	if x.ID.Kind == model.TransferRetry {
		return def.Evicts() && t.state.Rules() >= machine.RulesSafeDefaults
	}
	return x.ID.IsDeadLetter() && def.GroupMaxMessages != 0 && !t.env.Mode.AnyNode()
}
