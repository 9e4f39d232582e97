package replica

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/machine"
)

// Contents implements direct.Replica.
func (r *Replica) Contents() (c engine.ReplicaContents) {
	r.State.Look(func(m *machine.Machine) {
		c.LastActive = clock.WallTime(m.Now, m.Offset)
		for _, q := range m.Order {
			s := q.Stats()
			c.Queues = append(c.Queues, engine.RevivedQueue{
				Name: q.Def.Name, Ready: s.Ready, Unacked: s.Unacked, Delayed: s.Delayed, Dying: s.Dying,
			})
		}
	})
	return c
}

// AppendRevival implements direct.Replica.
func (*Replica) AppendRevival(dst []byte) []byte { return machine.AppendRevival(dst) }

// Superseded implements direct.Replica.
func (r *Replica) Superseded() { r.Consumers.Supersede() }
