package replica

import (
	"cmp"
	"context"
	"errors"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// Dead letters, replays and runs of schedules may move from one replica to another. The source keeps each message (it "owes" it) until all
// targets have it, and resends it after an interruption. internal/machine/receipts.go has the side of the targets.

// ErrPaid means that the source has completed or dropped the transfer meanwhile.
var ErrPaid = errors.New("the message is not owed any more")

// Transfer stores a message that r owes in a queue of another replica. Where all nodes of a cluster propose, it is idempotent, whichever
// node repeats it. Elsewhere a repeat makes a duplicate. The answer is that of an enqueue.
func (r *Replica) Transfer(
	ctx context.Context, d model.TransferID, to *Replica, queue model.QueueID, message func([]byte) []byte,
) (engine.Answer, error) {
	how := Durably
	if d.IsDeadLetter() { // otherwise rejected messages would keep the disk full
		how = moving
	}
	if !r.env.Mode.AnyNode() || r.InMemory { // an overlay may be left from before an upgrade
		return to.Call(ctx, how, func(dst []byte, at model.Instant) []byte {
			return message(model.AppendTargets(model.AppendHeader(dst, model.CmdEnqueue, at), []model.QueueID{queue}))
		})
	}
	for {
		owed, seen, err := r.owes(ctx, d)
		if !owed {
			return engine.Answer{}, cmp.Or(err, ErrPaid)
		}
		if seen != 0 {
			if stopped, _ := to.stopped(); stopped { // or each retry would leave a copy waiting
				return engine.Answer{}, errStopped
			}
			a, _, err := to.callUnlessStopped(ctx, how, func(dst []byte, at model.Instant) []byte {
				return message(machine.AppendTransfer(dst, at, model.Receipt{Source: r.Number, Transfer: d, Queue: queue, Seen: seen}))
			})
			if err != nil || a.Code != machine.AnswerStale {
				return a, err
			}
		}
		if _, _, err := r.callUnlessStopped(ctx, Lazily, machine.AppendTick); err != nil { // to catch up
			return engine.Answer{}, err
		}
	}
}

// Owing says which of some messages a replica owes.
type Owing struct {
	Owed  []bool
	Index uint64 // of the log at which that holds; 0: it is not known
}

var askOwing = newQuestion("owing", func(r *Replica, _ context.Context, encoded []byte) (o Owing, _ error) {
	debts, err := model.DecodeTransferIDs(encoded)
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, d := range debts {
		o.Owed = append(o.Owed, r.m.TransferPending(d))
	}
	o.Index = r.index
	return o, err
})

// Owing looks up some debts. ok is false if r is a guest and no host answers soon.
func (r *Replica) Owing(debts []model.TransferID) (o Owing, ok bool) {
	return askOwing.glance(r, model.AppendTransferIDs(nil, debts...))
}

// owes is Owing for one debt, and waits for a host.
func (r *Replica) owes(ctx context.Context, d model.TransferID) (owed bool, index uint64, _ error) {
	o, err := askOwing.ask(ctx, r, model.AppendTransferIDs(nil, d))
	return err == nil && o.Owed[0], o.Index, err
}

// IsDying reports whether the message still waits to be dead-lettered, at the leader.
func (r *Replica) IsDying(queue model.QueueID, seq uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.m.TransferPending(model.DeadLetterTransfer(queue, seq))
}
