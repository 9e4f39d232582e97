package cluster

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/replica"
)

// PrepareUpdates prepares queues, and their transient messages, for the settings of defs, which have their defaults. inSteps is for
// the command. The other results are those of shard.prepare.
func (p *Placement) PrepareUpdates(ctx context.Context, defs []machine.QueueDef) (end func(), inSteps bool, err error) {
	var ends []func()
	end = func() {
		for _, end := range ends {
			end()
		}
	}
	wanted := map[*replica.Replica][]machine.QueueDef{}
	for _, def := range defs {
		if s := p.Of(def.ID); s != nil {
			wanted[s] = append(wanted[s], def)
		}
		if s := p.Overlay(def.ID); s != nil {
			wanted[s] = append(wanted[s], replica.OverlaySettings(def))
		}
	}
	// A replica prepares for one call at a time, so all calls must take them in one order.
	for _, s := range slices.SortedFunc(maps.Keys(wanted), func(a, b *replica.Replica) int { return cmp.Compare(a.Number, b.Number) }) {
		endOne, err := s.PrepareUpdates(ctx, wanted[s])
		if ends = append(ends, endOne); err != nil {
			return end, false, err
		}
	}
	return end, slices.ContainsFunc(defs, p.First.EvictsMany), nil
}

// Tell sends the current definition of a queue to the queue's shard, if that is led here, and waits for the answer.
func (p *Placement) Tell(ctx context.Context, name string) (code uint64, err error) {
	t := p.env.Routes.Load()
	def, ok := t.Queue(name)
	s := p.Of(def.ID)
	if !ok || s == nil {
		return machine.AnswerGone, nil // deleted meanwhile
	}
	u := queueUpdate{p: p, def: def, revision: t.Revision(def.ID), inSteps: s.EvictsMany(def)}
	how := replica.Durably
	if s.Lacks(def.ID, u.revision) {
		how = replica.Freeing // see queueUpdate.Frees
	}
	a, err := s.Call(ctx, how, func(dst []byte, _ machine.Instant) []byte { return u.AppendTo(dst) })
	if how == replica.Durably && replica.RefusedForSpace(err) {
		return machine.AnswerOK, nil // the queue has the definition already
	}
	if errors.Is(err, engine.ErrNotLeader) {
		return machine.AnswerOK, nil // its leader follows
	}
	return a.Code, err
}

// tellAll sends changed queue definitions to the shards that are led here and have not got them yet. That happens if a
// crash or a change of leader came between the change of the catalogue and that of the queue. It is called whenever the
// catalogue has changed, and whenever a shard begins to lead.
func (p *Placement) tellAll(t *machine.Topology) {
	for def, revision := range t.Changes {
		if s := p.Of(def.ID); s != nil && s.Behind(def.ID, revision) {
			a := &queueUpdate{p: p, def: def, revision: revision, inSteps: s.EvictsMany(def)}
			if err := s.Log.Propose(a); err != nil {
				a.Done(engine.Answer{}, err)
			}
		}
	}
}

// queueUpdate is the proposal of an update whose answer no caller waits for.
type queueUpdate struct {
	p        *Placement
	def      machine.QueueDef
	revision uint64
	inSteps  bool
}

// AppendTo implements Proposal.
func (a *queueUpdate) AppendTo(dst []byte) []byte {
	return machine.AppendEvictInSteps(machine.AppendQueueUpdate(dst, a.p.env.Now(), a.def, a.revision), a.inSteps)
}

// Durable implements Proposal.
func (a *queueUpdate) Durable() bool { return true }

// Frees implements storage.Freer. The metadata group has stored the change, so the queue follows on a full disk too.
func (a *queueUpdate) Frees() bool { return true }

// Done implements Proposal. Nothing is retried if the shard is closed or led elsewhere: tellAll runs again when it is
// led here.
func (a *queueUpdate) Done(_ engine.Answer, err error) {
	a.p.SyncOverlay(a.def.ID)
	if err != nil && !errors.Is(err, engine.ErrNotLeader) && !errors.Is(err, engine.ErrClosed) {
		a.p.env.Clock.AfterFunc(retryOpen, a.p.wake)
	}
}
