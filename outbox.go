package bourse

import (
	"context"
	"errors"
	"math"

	"github.com/boursemq/bourse/internal/machine"
)

// Messages that go from one shard to another: dead letters, replays and fires. The source keeps each of them until all its targets have it,
// and sends it again after an interruption. internal/machine/receipts.go has the side of the targets.

// errPaid means that the source has ended the message meanwhile.
var errPaid = errors.New("the message is not owed any more")

// transfer stores a message that s owes in a queue of another shard. Where all nodes of a cluster propose, the queue takes it once, however
// often and by whomever it is sent. Elsewhere a repeat makes another copy. The answer is that of an enqueue.
func (s *shard) transfer(ctx context.Context, d machine.Debt, to *shard, queue queueID, message func([]byte) []byte) (Answer, error) {
	how := durably
	if d.IsDead() { // else rejected messages would keep a drained disk full
		how = moving
	}
	if !s.b.members.shared.Load() || s.inMemory { // a transient part may be left from before an upgrade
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

// receiptsAtOnce is how many receipts of a shard dropReceipts looks at. It is more than arrive between two calls.
const receiptsAtOnce = 8192

// dropReceipts makes the shards that are led here forget the receipts for messages that are not owed any more.
func (p *placement) dropReceipts() {
	for _, s := range p.all() {
		if !s.leads.Load() {
			continue
		}
		s.mu.Lock()
		some := s.m.Receipts(s.audited, receiptsAtOnce)
		s.mu.Unlock()
		if s.audited = (machine.Receipt{}); len(some) == receiptsAtOnce {
			s.audited = some[len(some)-1]
		}
		paid := some[:0]
		for _, c := range some {
			if c.Seen = p.paidAt(c); c.Seen != 0 {
				paid = append(paid, c)
			}
		}
		if len(paid) > 0 { // an error means that the log is closed
			_ = s.post(func(dst []byte, at instant) []byte { return machine.AppendForget(dst, at, paid) })
		}
	}
}

// paidAt returns the index of a command by which the source of c had ended the message; 0: this node knows of none.
func (p *placement) paidAt(c machine.Receipt) uint64 {
	t := p.b.topology.Load() // first: all its shards are open then
	source := p.numbered(c.Source)
	switch {
	case source == nil && t.Deleted(queueID(c.Source-1)): // see machine.OwnShard
		return math.MaxUint64
	case source == nil:
		return 0
	}
	if owed, index := source.owes(c.Debt); !owed && index > c.Seen { // a replica that lags does not owe it yet
		return index
	}
	return 0
}
