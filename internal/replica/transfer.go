package replica

import (
	"context"
	"errors"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
)

// Dead letters, replays and runs of schedules may go from one replica to another. The source keeps each until all its targets have it, and
// sends it again after an interruption. internal/machine/receipts.go has the side of the targets.

// ErrPaid means that the source has ended the message meanwhile.
var ErrPaid = errors.New("the message is not owed any more")

// Transfer stores a message that s owes in a queue of another shard. Where all nodes of a cluster propose, the queue takes it once, however
// often and by whomever it is sent. Elsewhere a repeat makes another copy. The answer is that of an enqueue.
func (r *Replica) Transfer(ctx context.Context, d machine.Debt, to *Replica, queue machine.QueueID, message func([]byte) []byte) (engine.Answer, error) {
	how := Durably
	if d.IsDead() { // else rejected messages would keep a drained disk full
		how = moving
	}
	if !r.env.Mode.AnyNode() || r.InMemory { // a transient part may be left from before an upgrade
		return to.Call(ctx, how, func(dst []byte, at machine.Instant) []byte {
			return message(machine.AppendTargets(machine.AppendHeader(dst, machine.CmdEnqueue, at), []machine.QueueID{queue}))
		})
	}
	for {
		owed, seen := r.Owes(d)
		if !owed {
			return engine.Answer{}, ErrPaid
		}
		if seen != 0 {
			a, err := to.Call(ctx, how, func(dst []byte, at machine.Instant) []byte {
				return message(machine.AppendTransfer(dst, at, machine.Receipt{Source: r.Number, Debt: d, Queue: queue, Seen: seen}))
			})
			if err != nil || a.Code != machine.AnswerStale {
				return a, err
			}
		}
		if _, err := r.Call(ctx, Lazily, machine.AppendTick); err != nil { // to catch up
			return engine.Answer{}, err
		}
	}
}

// Owes reports whether s owes a message, and after which command that is so; 0: that is not known.
func (r *Replica) Owes(d machine.Debt) (owed bool, index uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.m.Owes(d), r.index
}

// IsDying reports whether the message still waits for its move.
func (r *Replica) IsDying(queue machine.QueueID, seq uint64) bool {
	owed, _ := r.Owes(machine.DeadDebt(queue, seq))
	return owed
}
