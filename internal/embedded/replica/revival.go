package replica

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
)

var _ logapi.Revivable = (*Replica)(nil)

// Contents implements logapi.Revivable.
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

// AppendRevival implements logapi.Revivable.
func (*Replica) AppendRevival(dst []byte) []byte { return machine.AppendRevival(dst) }

// Superseded implements logapi.Revivable.
func (r *Replica) Superseded() { r.Consumers.Supersede() }
