package replica

import (
	"context"
	"runtime"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/embedded/brokerenv"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// Drafts prepares a large Declare, Reconcile or Delete: it computes the next topology in steps, ahead of the command. That work is called a
// draft. A draft is not part of the state. A replica without one applies the command in one piece, with the same result.
//
// In a cluster every replica of the metadata group needs its own draft. So the proposer directs them with draft events in the log. The
// first events carry a copy of the command in chunks, and each later event makes the replicas take one step.
type Drafts struct {
	core

	// drafting is a lock whose wait a context can end. It is held from the start of a draft until the answer to its command. It is nil if
	// the machine has no topology.
	drafting chan struct{}
	current  *draft // the draft that events in the log direct, or nil; guarded by the replica lock
}

// draft is the work in progress at one replica of the metadata group.
type draft struct {
	id        uint64
	cmd       []byte
	lastEvent model.Instant // the machine's time at the last event of this draft
	done      bool
	step      chan struct{} // a send makes the goroutine take a step, and closing ends it; nil until it is started
	paused    chan bool     // the goroutine sends after each step, with true after the last one
	stopTimer func() bool   // of draftTimeout
}

const (
	draftChunkBytes = 256 << 10
	// maxDraftedBytes is the length of the longest command that is sent ahead. Package replicate refuses a longer one.
	maxDraftedBytes = 32 << 20
	// maxDraftAttempts is how often a call tries to begin a draft. If several nodes begin at once, only the first continues.
	maxDraftAttempts = 8
	// maxRedrafts is how often a draft restarts because the topology has changed meanwhile.
	maxRedrafts = 3
	// draftTimeout is how long a replica keeps a draft after its last event, in case the proposer has died. It is measured on the machine's
	// clock, so that a replay does not revive the draft, and also by a timer, because the log may be idle.
	draftTimeout = 5 * time.Second
)

// withNewTime returns an encoder that appends cmd with another timestamp.
func withNewTime(cmd []byte) commandlog.Encoder {
	return func(dst []byte, at model.Instant) []byte {
		return append(model.AppendHeader(dst, model.CommandKind(cmd[0]), at), cmd[model.CommandHeader:]...)
	}
}

// Prepare drafts a change of the topology if it is long, and returns the encoder with which to propose it. Other changes wait meanwhile,
// since they would restart the draft. The caller must call end after the answer, or after an error.
func (ds *Drafts) Prepare(ctx context.Context, long bool, encode commandlog.Encoder) (_ commandlog.Encoder, end func(), err error) {
	if !long || !ds.alone() && !ds.env.Mode.AnyNode() {
		return encode, func() {}, ds.awaitNone(ctx)
	}
	if err := acquire(ctx, ds.drafting); err != nil {
		return nil, func() {}, err
	}
	cmd := encode(nil, 0)
	if ds.alone() {
		d, tries := machine.NewDraft(machine.RoleAll, cmd), 0
		err = ds.runSteps(ctx, commandlog.Lazily, func() (commandlog.Encoder, bool) {
			tries++
			return nil, ds.state.MachineLocked().Prepare(d, ds.state.YieldLocked) || tries == maxRedrafts
		})
		return withNewTime(cmd), func() {
			ds.state.Look(func(m *machine.Machine) { m.Prepare(nil, nil) })
			<-ds.drafting
		}, err
	}
	id := brokerenv.RandomID()
	ds.prepareEverywhere(ctx, id, cmd)
	return withNewTime(cmd), func() {
		_ = ds.log.Post(machine.DraftEvent{Verb: machine.DraftEnd, ID: id}.AppendTo) // an error means that the log is closed
		<-ds.drafting
	}, ctx.Err()
}

// prepareEverywhere returns when all replicas have drafted cmd, or when that has failed. It reports no error, since cmd would get it too.
func (ds *Drafts) prepareEverywhere(ctx context.Context, id uint64, cmd []byte) {
	if len(cmd) > maxDraftedBytes {
		return
	}
	for attempt, lost := 0, true; lost && attempt < maxDraftAttempts && ds.awaitNone(ctx) == nil; attempt++ {
		begun, rest := false, cmd
		err := ds.runSteps(ctx, commandlog.Lazily, func() (commandlog.Encoder, bool) {
			event := machine.DraftEvent{Verb: machine.DraftStep, ID: id}
			lost = ds.current == nil || ds.current.id != id
			switch {
			case !begun:
				event.Verb = machine.DraftBegin
				begun = true
			case lost || ds.current.done:
				return nil, true
			case len(rest) > 0:
				n := min(len(rest), draftChunkBytes)
				event.Verb = machine.DraftChunk
				event.Chunk = rest[:n]
				rest = rest[n:]
			}
			return event.AppendTo, false
		})
		if err != nil {
			return
		}
	}
}

// awaitNone waits until this replica has no draft, since a change of the topology would make the draft start again.
func (ds *Drafts) awaitNone(ctx context.Context) error {
	if ds.alone() && len(ds.drafting) > 0 {
		if err := acquire(ctx, ds.drafting); err != nil {
			return err
		}
		<-ds.drafting
	}
	for {
		busy := false
		changed := ds.state.Look(func(*machine.Machine) { busy = ds.current != nil })
		if !busy {
			return nil
		}
		if _, ok := chans.Await(ctx, changed); !ok {
			return ctx.Err()
		}
	}
}

// DryRun calls machine.Machine.DryRun, and releases the lock between its steps.
func (ds *Drafts) DryRun(d *machine.Draft) (model.Reconciled, []model.QueueDef, error) {
	ds.state.Lock()
	defer ds.state.Unlock()
	return ds.state.MachineLocked().DryRun(d, ds.state.YieldLocked)
}

// followLocked is called with each command that the metadata group of a cluster has applied. It acts on draft events, and drops a draft
// once its command has come.
func (ds *Drafts) followLocked(cmd []byte) {
	now := ds.state.MachineLocked().Now
	event, isEvent := machine.DraftEventOf(cmd)
	begins := isEvent && event.Verb == machine.DraftBegin
	if d := ds.current; d != nil && (now-d.lastEvent >= model.Instant(draftTimeout) || begins && event.ID == d.id) {
		ds.dropLocked()
	}
	d := ds.current
	switch {
	case !isEvent:
		if d != nil && machine.SameButForTime(d.cmd, cmd) {
			ds.dropLocked()
		}
		return
	case begins && d == nil && !ds.state.ClosingLocked():
		d = &draft{id: event.ID}
		ds.current = d
	case d == nil || d.id != event.ID:
		return
	case event.Verb == machine.DraftEnd:
		ds.dropLocked()
		return
	case event.Verb == machine.DraftChunk && d.step == nil:
		d.cmd = append(d.cmd, event.Chunk...)
	case event.Verb == machine.DraftStep && !d.done:
		ds.stepLocked(d)
	}
	if d.stopTimer != nil {
		d.stopTimer()
	}
	d.lastEvent = now
	d.stopTimer = ds.env.Clock.AfterFunc(draftTimeout, func() {
		ds.state.Lock()
		defer ds.state.Unlock()
		if ds.current == d {
			ds.dropLocked()
		}
	})
}

// stepLocked takes one step. The work is a coroutine: it has a goroutine of its own, which runs only while the caller holds the lock and
// waits for it. iter.Pull would do the same, but it ends the program if a goroutine that is locked to its thread closes the broker.
func (ds *Drafts) stepLocked(d *draft) {
	if d.step != nil {
		d.step <- struct{}{}
	} else {
		d.step = make(chan struct{})
		d.paused = make(chan bool)
		m, cmd := ds.state.MachineLocked(), slices.Clip(d.cmd)
		ds.state.Go(func() { // ends with the work, or by dropLocked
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

// dropLocked drops the current draft, if there is one.
func (ds *Drafts) dropLocked() {
	d := ds.current
	if d == nil {
		return
	}
	d.stopTimer()
	if d.step != nil {
		close(d.step)
	}
	ds.state.MachineLocked().Prepare(nil, nil)
	ds.current = nil
	ds.state.AnnounceLocked()
}
