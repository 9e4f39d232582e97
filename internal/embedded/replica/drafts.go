package replica

import (
	"context"
	"runtime"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// A large Declare, Reconcile or Delete computes the next topology in steps, before its command. That work is a draft. In a cluster every
// replica of the metadata group needs one, so the proposer directs them with notices in the log: the first notices carry a copy of the
// command, and each later one orders a step. A draft is not state: a replica without one applies the command at once, with the same result.

const (
	noticeBytes = 256 << 10 // of the command in one notice
	// maxNoticedBytes is the length of the longest command that is sent ahead. Package replicate refuses a longer one.
	maxNoticedBytes = 32 << 20
	// maxDraftAttempts is how often a call tries to begin a draft. Of several nodes that begin at once, only the first continues.
	maxDraftAttempts = 8
	// keepDraft is how long a replica keeps a draft after its last notice, in case the proposer has died. It is measured in log time, so
	// that a replay does not revive the draft, and by a timer for a log that is idle.
	keepDraft = 5 * time.Second
)

// maxRedrafts is how often a draft restarts because the topology has changed meanwhile.
const maxRedrafts = 3

// retimed returns a function that encodes cmd with another time.
func retimed(cmd []byte) Encoder {
	return func(dst []byte, at model.Instant) []byte {
		return append(model.AppendHeader(dst, model.CommandKind(cmd[0]), at), cmd[model.CommandHeader:]...)
	}
}

// draft is the work in progress at a replica of the metadata group. It is guarded by Replica.mu.
type draft struct {
	id     uint64
	cmd    []byte
	heard  model.Instant // the time of the machine at its last notice
	done   bool
	step   chan struct{} // makes the goroutine take a step; closed to end it; nil: it was not started
	paused chan bool     // the goroutine answers each step, with true after the last one
	stop   func() bool   // stops the timer for keepDraft
}

// Draft prepares a change of the topology, if it is long, and returns the encoder to propose it with. Other changes wait meanwhile, since
// they would restart the draft. The caller must call end after the answer, or after an error.
func (r *Replica) Draft(ctx context.Context, long bool, encode Encoder) (_ Encoder, end func(), err error) {
	if !long || !r.Alone() && !r.env.Mode.AnyNode() {
		return encode, func() {}, r.awaitNoDraft(ctx)
	}
	if err := acquire(ctx, r.drafting); err != nil {
		return nil, func() {}, err
	}
	cmd := encode(nil, 0)
	if r.Alone() {
		d, tries := machine.NewDraft(machine.RoleAll, cmd), 0
		err = r.drive(ctx, Lazily, func() (Encoder, bool) {
			tries++
			return nil, r.m.Prepare(d, r.yieldLocked) || tries == maxRedrafts
		})
		return retimed(cmd), func() { r.Look(func(m *machine.Machine) { m.Prepare(nil, nil) }); <-r.drafting }, err
	}
	id := RandomID()
	r.draftEverywhere(ctx, id, cmd)
	return retimed(cmd), func() {
		_ = r.Post(machine.DraftEvent{Verb: machine.DraftEnd, ID: id}.AppendTo) // an error means that the log is closed
		<-r.drafting
	}, ctx.Err()
}

// draftEverywhere returns when all replicas have drafted cmd, or when that has failed. The command itself finds any error.
func (r *Replica) draftEverywhere(ctx context.Context, id uint64, cmd []byte) {
	if len(cmd) > maxNoticedBytes {
		return
	}
	for attempt, lost := 0, true; lost && attempt < maxDraftAttempts && r.awaitNoDraft(ctx) == nil; attempt++ {
		begun, rest := false, cmd
		if r.drive(ctx, Lazily, func() (Encoder, bool) {
			notice := machine.DraftEvent{Verb: machine.DraftStep, ID: id}
			lost = r.drafted == nil || r.drafted.id != id
			switch {
			case !begun:
				notice.Verb = machine.DraftBegin
				begun = true
			case lost || r.drafted.done:
				return nil, true
			case len(rest) > 0:
				n := min(len(rest), noticeBytes)
				notice.Verb = machine.DraftChunk
				notice.Chunk = rest[:n]
				rest = rest[n:]
			}
			return notice.AppendTo, false
		}) != nil {
			return
		}
	}
}

// awaitNoDraft waits until this replica has no draft, which a change of the topology would invalidate.
func (r *Replica) awaitNoDraft(ctx context.Context) error {
	if r.Alone() && len(r.drafting) > 0 {
		if err := acquire(ctx, r.drafting); err != nil {
			return err
		}
		<-r.drafting
	}
	for {
		drafted := false
		if changed := r.Look(func(*machine.Machine) { drafted = r.drafted != nil }); !drafted {
			return nil
		} else if _, ok := chans.Await(ctx, changed); !ok {
			return ctx.Err()
		}
	}
}

// Rehearse is machine.Machine.DryRun, which releases the lock between its steps.
func (r *Replica) Rehearse(d *machine.Draft) (model.Reconciled, []model.QueueDef, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.m.DryRun(d, r.yieldLocked)
}

// followDraftLocked is called with each command that the metadata group of a cluster has applied.
func (r *Replica) followDraftLocked(cmd []byte) {
	n, isNotice := machine.DraftEventOf(cmd)
	begins := isNotice && n.Verb == machine.DraftBegin
	if d := r.drafted; d != nil && (r.m.Now-d.heard >= model.Instant(keepDraft) || begins && n.ID == d.id) {
		r.dropDraftLocked()
	}
	d := r.drafted
	switch {
	case !isNotice:
		if d != nil && machine.SameButForTime(d.cmd, cmd) {
			r.dropDraftLocked()
		}
		return
	case begins && d == nil && !r.closing:
		d = &draft{id: n.ID}
		r.drafted = d
	case d == nil || d.id != n.ID:
		return
	case n.Verb == machine.DraftEnd:
		r.dropDraftLocked()
		return
	case n.Verb == machine.DraftChunk && d.step == nil:
		d.cmd = append(d.cmd, n.Chunk...)
	case n.Verb == machine.DraftStep && !d.done:
		r.stepDraftLocked(d)
	}
	if d.stop != nil {
		d.stop()
	}
	d.heard = r.m.Now
	d.stop = r.env.Clock.AfterFunc(keepDraft, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.drafted == d {
			r.dropDraftLocked()
		}
	})
}

// stepDraftLocked takes one step. The work runs on a goroutine of its own, but only while the caller holds mu and waits for it. iter.Pull
// would do the same, but it ends the program if a goroutine that is locked to its thread closes the broker.
func (r *Replica) stepDraftLocked(d *draft) {
	if d.step != nil {
		d.step <- struct{}{}
	} else {
		d.step = make(chan struct{})
		d.paused = make(chan bool)
		m, cmd := r.m, slices.Clip(d.cmd)
		r.goroutines.Go(func() { // ends with the work, or by dropDraftLocked
			m.PrepareAnnounced(cmd, maxRedrafts, func() {
				d.paused <- false
				if _, more := <-d.step; !more {
					runtime.Goexit()
				}
			})
			d.paused <- true
		})
	}
	d.done = <-d.paused
}

func (r *Replica) dropDraftLocked() {
	d := r.drafted
	if d == nil {
		return
	}
	d.stop()
	if d.step != nil {
		close(d.step)
	}
	r.m.Prepare(nil, nil)
	r.drafted = nil
	r.announceLocked()
}
