package cluster

import (
	"math"

	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/replica"
)

// receiptsAtOnce is how many receipts of a shard dropReceipts looks at. It is more than arrive between two calls.
const receiptsAtOnce = 8192

// dropReceipts makes a replica that is led here forget the receipts for messages that are not owed any more.
func (m *membership) dropReceipts(s *replica.Replica) {
	var some []machine.Receipt
	s.Look(func(state *machine.Machine) { some = state.Receipts(m.audited[s.Number], receiptsAtOnce) })
	if delete(m.audited, s.Number); len(some) == receiptsAtOnce {
		m.audited[s.Number] = some[len(some)-1]
	}
	paid := some[:0]
	for _, c := range some {
		if c.Seen = m.p.paidAt(c); c.Seen != 0 {
			paid = append(paid, c)
		}
	}
	if len(paid) > 0 { // an error means that the log is closed
		_ = s.Post(func(dst []byte, at machine.Instant) []byte { return machine.AppendForget(dst, at, paid) })
	}
}

// paidAt returns the index of a command by which the source of c had ended the message; 0: this node knows of none.
func (p *Placement) paidAt(c machine.Receipt) uint64 {
	t := p.env.Routes.Load() // first: all its shards are open then
	source := p.numbered(c.Source)
	switch {
	case source == nil && t.Deleted(machine.QueueID(c.Source-1)): // see machine.OwnShard
		return math.MaxUint64
	case source == nil:
		return 0
	}
	if owed, index := source.Owes(c.Debt); !owed && index > c.Seen { // a replica that lags does not owe it yet
		return index
	}
	return 0
}
