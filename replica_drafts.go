package bourse

import (
	"context"
	"runtime"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/machine"
)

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
func retimed(cmd []byte) func([]byte, instant) []byte {
	return func(dst []byte, at instant) []byte {
		return append(machine.AppendHeader(dst, machine.CommandKind(cmd[0]), at), cmd[machine.CommandHeader:]...)
	}
}

// replicaDraft is the draft that a replica of the catalogue works on. It is guarded by shard.mu.
type replicaDraft struct {
	id     uint64
	cmd    []byte
	heard  instant // the time of the machine at its last notice
	done   bool
	step   chan struct{} // makes the goroutine take a step; closed to end it; nil: it was not started
	paused chan bool     // the goroutine answers each step, with true after the last one
	stop   func() bool   // stops the timer for keepDraft
}

// draftReplicas returns when all replicas have drafted cmd, or when that has failed. The command itself finds any error.
func (s *shard) draftReplicas(ctx context.Context, id uint64, cmd []byte) {
	send := func(verb machine.NoticeVerb, piece []byte) bool {
		_, err := s.call(ctx, lazily, machine.Notice{Verb: verb, ID: id, Piece: piece}.AppendTo)
		return err == nil
	}
	for range mostAttempts {
		ok := len(cmd) <= mostNoticed && s.awaitNoDraft(ctx) && send(machine.NoticeBegin, nil)
		ours, done := s.drafts(id)
		for rest := cmd; ok && ours && !done; ours, done = s.drafts(id) {
			if n := min(len(rest), noticeBytes); n > 0 {
				ok, rest = send(machine.NoticePiece, rest[:n]), rest[n:]
			} else {
				ok = send(machine.NoticeStep, nil)
			}
		}
		if !ok || ours {
			return
		}
	}
}

// drafts reports whether this replica has the draft with that id, and whether that is complete.
func (s *shard) drafts(id uint64) (ours, done bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	d := s.drafted
	return d != nil && d.id == id, d != nil && d.done
}

// awaitNoDraft waits until this replica has no draft, since a change of the topology would spoil it. It returns false if ctx ends.
func (s *shard) awaitNoDraft(ctx context.Context) bool {
	for {
		s.mu.Lock()
		d, turned := s.drafted, s.turned
		s.mu.Unlock()
		if d == nil {
			return true
		}
		if _, ok := chans.Await(ctx, turned); !ok {
			return false
		}
	}
}

// followDraftLocked is called with each command that the catalogue of a cluster has applied.
func (s *shard) followDraftLocked(cmd []byte) {
	n, isNotice := machine.NoticeOf(cmd)
	begins := isNotice && n.Verb == machine.NoticeBegin
	if d := s.drafted; d != nil && (s.m.Now-d.heard >= instant(keepDraft) || begins && n.ID == d.id) {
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
	d.stop = s.b.clock.AfterFunc(keepDraft, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.drafted == d {
			s.dropDraftLocked()
		}
	})
}

// stepDraftLocked takes one step. The work runs on a goroutine of its own, but only while the caller holds mu and waits for it.
// iter.Pull would do the same, but it ends the program if a goroutine that is locked to its thread closes the broker.
func (s *shard) stepDraftLocked(d *replicaDraft) {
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
func (s *shard) dropDraftLocked() {
	d := s.drafted
	if d == nil {
		return
	}
	if d.stop(); d.step != nil {
		close(d.step)
	}
	s.m.Prepare(nil, nil)
	s.drafted = nil
	s.turnLocked()
}
