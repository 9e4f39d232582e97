package machine

import (
	"bytes"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// DraftEvent announces a long command to the replicas of the metadata group, so that they can prepare it (see preparetopology.go). In the
// log it is a message to no queue, which every machine ignores, so replicas of earlier releases are not disturbed. The header is followed
// by
//
//	0 queues | flags, 0 | priority, 0 | verb | id, 8 | chunk, the rest
type DraftEvent struct {
	Verb  DraftVerb
	ID    uint64 // of the draft, chosen by its proposer
	Chunk []byte // a part of the announced command
}

// DraftVerb says what a replica is to do with a draft.
type DraftVerb byte

// The values are part of the data format.
const (
	DraftBegin DraftVerb = 1 + iota // begin the draft, or begin it again, unless there is another
	DraftChunk                      // append Chunk to its command
	DraftStep                       // work on it until the next pause
	DraftEnd                        // drop it
)

const toNoQueue = "\x00\x00\x00"

// AppendTo appends the command.
func (n DraftEvent) AppendTo(dst []byte, at model.Instant) []byte {
	dst = append(append(model.AppendHeader(dst, model.CmdEnqueue, at), toNoQueue...), byte(n.Verb))
	return append(wire.AppendUint64(dst, n.ID), n.Chunk...)
}

// DraftEventOf decodes cmd if it is a DraftEvent. Chunk is a slice of cmd.
func DraftEventOf(cmd []byte) (n DraftEvent, ok bool) {
	const verbAt = model.CommandHeader + len(toNoQueue)
	if len(cmd) < verbAt+9 || model.CommandKind(cmd[0]) != model.CmdEnqueue || string(cmd[model.CommandHeader:verbAt]) != toNoQueue {
		return n, false
	}
	r := wire.NewReader(cmd[verbAt+1:])
	return DraftEvent{Verb: DraftVerb(cmd[verbAt]), ID: r.Uint64(), Chunk: cmd[verbAt+9:]}, true
}

// SameButForTime reports whether two commands are equal apart from their times.
func SameButForTime(a, b []byte) bool {
	return len(a) == len(b) && len(a) >= model.CommandHeader && a[0] == b[0] &&
		bytes.Equal(a[model.CommandHeader:], b[model.CommandHeader:])
}

// pausesPerDraftStep is how many pauses of Prepare make one DraftStep. Steps are larger in a cluster, because each takes a commit.
const pausesPerDraftStep = 4

// PrepareAnnounced is NewDraft and Prepare for a command that arrived in DraftEvents. If the topology changes meanwhile, it starts over,
// for up to tries attempts in all. It does nothing if the command does not decode.
func (m *Machine) PrepareAnnounced(cmd []byte, tries int, pause func()) {
	pause = every(pausesPerDraftStep, pause)
	d, err := decodeDraft(m.Role, cmd, pause)
	for ; err == nil && d != nil && tries > 0; tries-- {
		if m.Prepare(d, pause) {
			return
		}
	}
}
