package bourse

import (
	"math"

	"github.com/boursemq/bourse/internal/machine"
)

// receiptsAtOnce is how many receipts of a shard dropReceipts looks at. It is more than arrive between two calls.
const receiptsAtOnce = 8192

// dropReceipts makes a replica that is led here forget the receipts for messages that are not owed any more.
func (m *membership) dropReceipts(s *shard) {
	var some []machine.Receipt
	s.look(func(state *machine.Machine) { some = state.Receipts(m.audited[s.number], receiptsAtOnce) })
	if delete(m.audited, s.number); len(some) == receiptsAtOnce {
		m.audited[s.number] = some[len(some)-1]
	}
	paid := some[:0]
	for _, c := range some {
		if c.Seen = m.p.paidAt(c); c.Seen != 0 {
			paid = append(paid, c)
		}
	}
	if len(paid) > 0 { // an error means that the log is closed
		_ = s.post(func(dst []byte, at instant) []byte { return machine.AppendForget(dst, at, paid) })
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
