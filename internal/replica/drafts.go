package replica

import (
	"context"
	"runtime"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/machine"
)

// A large Declare, Reconcile or Delete works out the next topology in steps, before its command. That work is a draft. In a cluster every
// replica of the metadata group needs one, so the proposer directs it by notices: first they carry a copy of the command, and then each
// orders one step. A draft is no part of the state: a replica without one applies the command in one piece, with the same result.

const (
	noticeBytes = 256 << 10 // of the command in one notice
	// mostNoticed is the length of the longest command that is sent ahead. Package replicate refuses a longer one.
	mostNoticed = 32 << 20
	// mostAttempts is how often a call tries to begin a draft. Of nodes that do so at the same moment only the first goes on.
	mostAttempts = 8
	// keepDraft is how long a replica keeps a draft after its last notice. Its proposer may have died. The time of the log counts, so
	// that a replay does not bring the draft back. A timer is for a log that stands still.
	keepDraft = 5 * time.Second
)

// mostDrafts is how often changeMany begins again because the topology has changed meanwhile.
const mostDrafts = 3

// retimed returns a function that encodes cmd with another time.
func retimed(cmd []byte) Encoder {
	return func(dst []byte, at machine.Instant) []byte {
		return append(machine.AppendHeader(dst, machine.CommandKind(cmd[0]), at), cmd[machine.CommandHeader:]...)
	}
}

// replicaDraft is the draft that a replica of the catalogue works on. It is guarded by shard.mu.
type replicaDraft struct {
	id     uint64
	cmd    []byte
	heard  machine.Instant // the time of the machine at its last notice
	done   bool
	step   chan struct{} // makes the goroutine take a step; closed to end it; nil: it was not started
	paused chan bool     // the goroutine answers each step, with true after the last one
	stop   func() bool   // stops the timer for keepDraft
}

// Draft prepares a change of the declarations, if that is long, and returns the encoder to propose it with. Other changes wait meanwhile,
// since they would make the draft begin again. The caller must call end after the answer, or after an error.
func (s *Replica) Draft(ctx context.Context, long bool, encode Encoder) (_ Encoder, end func(), err error) {
	if !long || !s.Alone() && !s.env.Mode.AnyNode() {
		return encode, func() {}, s.awaitNoDraft(ctx)
	}
	if err := acquire(ctx, s.drafting); err != nil {
		return nil, func() {}, err
	}
	cmd := encode(nil, 0)
	if s.Alone() {
		d, tries := machine.NewDraft(machine.RoleAll, cmd), 0
		err = s.drive(ctx, Lazily, func() (Encoder, bool) {
			tries++
			return nil, s.m.Prepare(d, s.yieldLocked) || tries == mostDrafts
		})
		return retimed(cmd), func() { s.Look(func(m *machine.Machine) { m.Prepare(nil, nil) }); <-s.drafting }, err
	}
	id := RandomID()
	s.draftEverywhere(ctx, id, cmd)
	return retimed(cmd), func() {
		_ = s.Post(machine.Notice{Verb: machine.NoticeEnd, ID: id}.AppendTo) // an error means that the log is closed
		<-s.drafting
	}, ctx.Err()
}

// draftEverywhere returns when all replicas have drafted cmd, or when that has failed. The command itself finds any error.
func (s *Replica) draftEverywhere(ctx context.Context, id uint64, cmd []byte) {
	for attempt, lost := 0, true; lost && attempt < mostAttempts && len(cmd) <= mostNoticed && s.awaitNoDraft(ctx) == nil; attempt++ {
		begun, rest := false, cmd
		if s.drive(ctx, Lazily, func() (Encoder, bool) {
			notice := machine.Notice{Verb: machine.NoticeStep, ID: id}
			switch lost = s.drafted == nil || s.drafted.id != id; {
			case !begun:
				notice.Verb, begun = machine.NoticeBegin, true
			case lost || s.drafted.done:
				return nil, true
			case len(rest) > 0:
				n := min(len(rest), noticeBytes)
				notice.Verb, notice.Piece, rest = machine.NoticePiece, rest[:n], rest[n:]
			}
			return notice.AppendTo, false
		}) != nil {
			return
		}
	}
}

// awaitNoDraft waits until this replica has no draft, since a change of the topology would spoil it.
func (s *Replica) awaitNoDraft(ctx context.Context) error {
	if s.Alone() && len(s.drafting) > 0 {
		if err := acquire(ctx, s.drafting); err != nil {
			return err
		}
		<-s.drafting
	}
	for {
		drafted := false
		if changed := s.Look(func(*machine.Machine) { drafted = s.drafted != nil }); !drafted {
			return nil
		} else if _, ok := chans.Await(ctx, changed); !ok {
			return ctx.Err()
		}
	}
}

// Rehearse is machine.Machine.Rehearse.
func (s *Replica) Rehearse(d *machine.Draft) (machine.Reconciled, []machine.QueueDef, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.m.Rehearse(d, s.yieldLocked)
}

// followDraftLocked is called with each command that the catalogue of a cluster has applied.
func (s *Replica) followDraftLocked(cmd []byte) {
	n, isNotice := machine.NoticeOf(cmd)
	begins := isNotice && n.Verb == machine.NoticeBegin
	if d := s.drafted; d != nil && (s.m.Now-d.heard >= machine.Instant(keepDraft) || begins && n.ID == d.id) {
		s.dropDraftLocked()
	}
	d := s.drafted
	switch {
	case !isNotice:
		if d != nil && machine.SameButForTime(d.cmd, cmd) {
			s.dropDraftLocked()
		}
		return
	case begins && d == nil && !s.over:
		d = &replicaDraft{id: n.ID}
		s.drafted = d
	case d == nil || d.id != n.ID:
		return
	case n.Verb == machine.NoticeEnd:
		s.dropDraftLocked()
		return
	case n.Verb == machine.NoticePiece && d.step == nil:
		d.cmd = append(d.cmd, n.Piece...)
	case n.Verb == machine.NoticeStep && !d.done:
		s.stepDraftLocked(d)
	}
	if d.stop != nil {
		d.stop()
	}
	d.heard = s.m.Now
	d.stop = s.env.Clock.AfterFunc(keepDraft, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.drafted == d {
			s.dropDraftLocked()
		}
	})
}

// stepDraftLocked takes one step. The work runs on a goroutine of its own, but only while the caller holds mu and waits for it.
// iter.Pull would do the same, but it ends the program if a goroutine that is locked to its thread closes the broker.
func (s *Replica) stepDraftLocked(d *replicaDraft) {
	if d.step != nil {
		d.step <- struct{}{}
	} else {
		d.step, d.paused = make(chan struct{}), make(chan bool)
		m, cmd := s.m, slices.Clip(d.cmd)
		s.starts.Go(func() { // ends with the work, or by dropDraftLocked
			m.PrepareNoticed(cmd, mostDrafts, func() {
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

// dropDraftLocked ends the draft of this replica, if it has one.
func (s *Replica) dropDraftLocked() {
	d := s.drafted
	if d == nil {
		return
	}
	if d.stop(); d.step != nil {
		close(d.step)
	}
	s.m.Prepare(nil, nil)
	s.drafted = nil
	s.announceLocked()
}
