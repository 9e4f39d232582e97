package bourse

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/boursemq/bourse/internal/machine"
)

// prepareUpdates prepares queues, and their transient messages, for the settings of defs, which have their defaults. inSteps is for
// the command. The other results are those of shard.prepare.
func (p *placement) prepareUpdates(ctx context.Context, defs []machine.QueueDef) (end func(), inSteps bool, err error) {
	var ends []func()
	end = func() {
		for _, end := range ends {
			end()
		}
	}
	wanted := map[*shard][]machine.QueueDef{}
	for _, def := range defs {
		if s := p.of(def.ID); s != nil {
			wanted[s] = append(wanted[s], def)
		}
		if s := p.transientPart(def.ID); s != nil {
			wanted[s] = append(wanted[s], transientSettings(def))
		}
	}
	// A replica prepares for one call at a time, so all calls must take them in one order.
	for _, s := range slices.SortedFunc(maps.Keys(wanted), func(a, b *shard) int { return cmp.Compare(a.number, b.number) }) {
		endOne, err := s.prepareUpdates(ctx, wanted[s])
		if ends = append(ends, endOne); err != nil {
			return end, false, err
		}
	}
	return end, slices.ContainsFunc(defs, p.first.evictsMany), nil
}

// tell sends the current definition of a queue to the queue's shard, if that is led here, and waits for the answer.
func (p *placement) tell(ctx context.Context, name string) (code uint64, err error) {
	t := p.b.topology.Load()
	def, ok := t.Queue(name)
	s := p.of(def.ID)
	if !ok || s == nil {
		return machine.AnswerGone, nil // deleted meanwhile
	}
	u := queueUpdate{p: p, def: def, revision: t.Revision(def.ID), inSteps: s.evictsMany(def)}
	how := durably
	if s.lacks(def.ID, u.revision) {
		how = freeing // see queueUpdate.Frees
	}
	a, err := s.call(ctx, how, func(dst []byte, _ instant) []byte { return u.AppendTo(dst) })
	if how == durably && refusedForSpace(err) {
		return machine.AnswerOK, nil // the queue has the definition already
	}
	if errors.Is(err, ErrNotLeader) {
		return machine.AnswerOK, nil // its leader follows
	}
	return a.Code, err
}

// tellAll sends changed queue definitions to the shards that are led here and have not got them yet. That happens if a
// crash or a change of leader came between the change of the catalogue and that of the queue. It is called whenever the
// catalogue has changed, and whenever a shard begins to lead.
func (p *placement) tellAll(t *machine.Topology) {
	for def, revision := range t.Changes {
		if s := p.of(def.ID); s != nil && s.behind(def.ID, revision) {
			a := &queueUpdate{p: p, def: def, revision: revision, inSteps: s.evictsMany(def)}
			if err := s.log.Propose(a); err != nil {
				a.Done(Answer{}, err)
			}
		}
	}
}

// queueUpdate is the proposal of an update whose answer no caller waits for.
type queueUpdate struct {
	p        *placement
	def      machine.QueueDef
	revision uint64
	inSteps  bool
}

// AppendTo implements Proposal.
func (a *queueUpdate) AppendTo(dst []byte) []byte {
	return machine.AppendEvictInSteps(machine.AppendQueueUpdate(dst, a.p.b.now(), a.def, a.revision), a.inSteps)
}

// Durable implements Proposal.
func (a *queueUpdate) Durable() bool { return true }

// Frees implements storage.Freer. The metadata group has stored the change, so the queue follows on a full disk too.
func (a *queueUpdate) Frees() bool { return true }

// Done implements Proposal. Nothing is retried if the shard is closed or led elsewhere: tellAll runs again when it is
// led here.
func (a *queueUpdate) Done(_ Answer, err error) {
	a.p.syncTransientPart(a.def.ID)
	if err != nil && !errors.Is(err, ErrNotLeader) && !errors.Is(err, ErrClosed) {
		a.p.b.clock.AfterFunc(retryOpen, a.p.wake)
	}
}
