package replicaset

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/topology"
)

// PrepareUpdates prepares queues and their overlays for the new definitions defs, whose defaults are filled in. inSteps says that the
// command must tell the queues to evict in steps. The caller must call end, even after an error.
func (rs *Set) PrepareUpdates(ctx context.Context, defs []model.QueueDef) (end func(), inSteps bool, err error) {
	var ends []func()
	end = func() {
		for _, end := range ends {
			end()
		}
	}
	wanted := map[*replica.Replica][]model.QueueDef{}
	for _, def := range defs {
		if r := rs.Of(def.ID); r != nil {
			wanted[r] = append(wanted[r], def)
		}
		if r := rs.Overlay(def.ID); r != nil {
			wanted[r] = append(wanted[r], replica.OverlaySettings(def))
		}
	}
	// A replica prepares for one call at a time. To avoid a deadlock, all calls go through the replicas in the same order.
	ascending := func(a, b *replica.Replica) int { return cmp.Compare(a.Log.Number(), b.Log.Number()) }
	for _, r := range slices.SortedFunc(maps.Keys(wanted), ascending) {
		endOne, err := r.LongCommands.PrepareUpdates(ctx, wanted[r])
		ends = append(ends, endOne)
		if err != nil {
			return end, false, err
		}
	}
	return end, slices.ContainsFunc(defs, rs.First.Queues.EvictsMany), nil
}

// SendUpdate sends the current definition of a queue to its replica, if that is led here, and waits for the answer.
func (rs *Set) SendUpdate(ctx context.Context, name string) (code uint64, err error) {
	t := rs.env.Routes.Load()
	def, ok := t.Queue(name)
	r := rs.Of(def.ID)
	if !ok || r == nil {
		return machine.AnswerGone, nil // deleted meanwhile
	}
	u := queueUpdate{set: rs, def: def, revision: t.Revision(def.ID)}
	effect, err := r.Queues.Compare(ctx, replica.Update{Def: def, Revision: u.revision})
	if err != nil {
		return 0, err
	}
	how := commandlog.Durably
	u.inSteps = effect.EvictsMany
	if effect.Lacks {
		how = commandlog.DurablyEvenIfFull // see queueUpdate.Frees
	}
	rs.sendRules(r, &def)
	a, err := r.Log.Call(ctx, how, func(dst []byte, _ model.Instant) []byte { return u.AppendTo(dst) })
	if how == commandlog.Durably && commandlog.RefusedForSpace(err) {
		return machine.AnswerOK, nil // the queue has the definition already
	}
	if errors.Is(err, engine.ErrNotLeader) {
		return machine.AnswerOK, nil // the leader sends the update, see sendUpdates
	}
	return a.Code, err
}

// sendUpdates sends changed definitions to the replicas that are led here and lack them, as after a crash or a change of leader between the
// update of the metadata group and that of the queue. It runs whenever the topology changes or a replica begins to lead.
func (rs *Set) sendUpdates(t *topology.Topology) {
	for def, revision := range t.Changes {
		if r := rs.Of(def.ID); r != nil && r.Queues.NeedsUpdate(def.ID, revision) {
			u := &queueUpdate{set: rs, def: def, revision: revision, inSteps: r.Queues.EvictsMany(def)}
			rs.sendRules(r, &def)
			if err := r.Log.Engine().Propose(u); err != nil {
				u.Done(logapi.Answer{}, err)
			}
		}
	}
}

// sendRules makes the log of a queue follow the rules of the metadata group before it gets a strict MaxBytes. Its leader does that too, but
// may be late, and the earlier rules would evict messages whose bodies fit.
func (rs *Set) sendRules(r *replica.Replica, def *model.QueueDef) {
	if want := rs.First.State.Rules(); def.CountsBodies() && want > r.State.Rules() {
		r.Leader.SetRules(want)
	}
}

// queueUpdate proposes a queue's new definition to its replica.
type queueUpdate struct {
	set      *Set
	def      model.QueueDef
	revision uint64
	inSteps  bool
}

func (u *queueUpdate) AppendTo(dst []byte) []byte {
	return machine.AppendEvictInSteps(machine.AppendQueueUpdate(dst, u.set.env.Now(), u.def, u.revision), u.inSteps)
}

func (u *queueUpdate) Durable() bool { return true }

// Frees is true because the metadata group has stored the change, so the queue must follow even on a full disk.
func (u *queueUpdate) Frees() bool { return true }

// Done does not retry if the replica is closed or led elsewhere: sendUpdates runs again when it is led here.
func (u *queueUpdate) Done(_ logapi.Answer, err error) {
	u.set.SyncOverlay(u.def.ID)
	if err != nil && !errors.Is(err, engine.ErrNotLeader) && !errors.Is(err, engine.ErrClosed) {
		u.set.env.Clock.AfterFunc(openBackoff, u.set.wake)
	}
}
