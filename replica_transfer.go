package bourse

import (
	"context"
	"errors"

	"github.com/boursemq/bourse/internal/machine"
)

// Dead letters, replays and runs of schedules may go from one replica to another. The source keeps each until all its targets have it, and
// sends it again after an interruption. internal/machine/receipts.go has the side of the targets.

// errPaid means that the source has ended the message meanwhile.
var errPaid = errors.New("the message is not owed any more")

// transfer stores a message that s owes in a queue of another shard. Where all nodes of a cluster propose, the queue takes it once, however
// often and by whomever it is sent. Elsewhere a repeat makes another copy. The answer is that of an enqueue.
func (s *shard) transfer(ctx context.Context, d machine.Debt, to *shard, queue queueID, message func([]byte) []byte) (Answer, error) {
	how := durably
	if d.IsDead() { // else rejected messages would keep a drained disk full
		how = moving
	}
	if !s.b.mode.anyNode() || s.inMemory { // a transient part may be left from before an upgrade
		return to.call(ctx, how, func(dst []byte, at instant) []byte {
			return message(machine.AppendTargets(machine.AppendHeader(dst, machine.CmdEnqueue, at), []queueID{queue}))
		})
	}
	for {
		owed, seen := s.owes(d)
		if !owed {
			return Answer{}, errPaid
		}
		if seen != 0 {
			a, err := to.call(ctx, how, func(dst []byte, at instant) []byte {
				return message(machine.AppendTransfer(dst, at, machine.Receipt{Source: s.number, Debt: d, Queue: queue, Seen: seen}))
			})
			if err != nil || a.Code != machine.AnswerStale {
				return a, err
			}
		}
		if _, err := s.call(ctx, lazily, machine.AppendTick); err != nil { // to catch up
			return Answer{}, err
		}
	}
}

// owes reports whether s owes a message, and after which command that is so; 0: that is not known.
func (s *shard) owes(d machine.Debt) (owed bool, index uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.m.Owes(d), s.index
}

// isDying reports whether the message still waits for its move.
func (s *shard) isDying(queue queueID, seq uint64) bool {
	owed, _ := s.owes(machine.DeadDebt(queue, seq))
	return owed
}
