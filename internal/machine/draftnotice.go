package machine

import (
	"bytes"

	"github.com/boursemq/bourse/internal/wire"
)

// Notice tells the replicas of the metadata group of a long command that is to come, see preparetopology.go. In the log it is a message to
// no queue. Every machine passes over that, so nodes of earlier releases can be among the replicas. Behind the header come
//
//	0 queues | flags, 0 | priority, 0 | verb | id, 8 | piece, the rest
type Notice struct {
	Verb  NoticeVerb
	ID    uint64 // of the draft, chosen by its proposer
	Piece []byte // of the command
}

// NoticeVerb says what a replica is to do with a draft.
type NoticeVerb byte

// The values are part of the data format.
const (
	NoticeBegin NoticeVerb = 1 + iota // begin it, or begin it again, unless there is another
	NoticePiece                       // append Piece to its command
	NoticeStep                        // work on it up to the next pause
	NoticeEnd                         // drop it
)

const toNoQueue = "\x00\x00\x00"

// AppendTo appends the command.
func (n Notice) AppendTo(dst []byte, at Instant) []byte {
	dst = append(append(AppendHeader(dst, CmdEnqueue, at), toNoQueue...), byte(n.Verb))
	return append(wire.AppendUint64(dst, n.ID), n.Piece...)
}

// NoticeOf returns the notice that cmd is. Piece is a slice of cmd.
func NoticeOf(cmd []byte) (n Notice, ok bool) {
	const verbAt = CommandHeader + len(toNoQueue)
	if len(cmd) < verbAt+9 || CommandKind(cmd[0]) != CmdEnqueue || string(cmd[CommandHeader:verbAt]) != toNoQueue {
		return n, false
	}
	r := wire.NewReader(cmd[verbAt+1:])
	return Notice{Verb: NoticeVerb(cmd[verbAt]), ID: r.Uint64(), Piece: cmd[verbAt+9:]}, true
}

// SameButForTime reports whether two commands are equal apart from their times.
func SameButForTime(a, b []byte) bool {
	return len(a) == len(b) && len(a) >= CommandHeader && a[0] == b[0] && bytes.Equal(a[CommandHeader:], b[CommandHeader:])
}

// noticedPauses is how many pauses of Prepare make one step in a cluster, where a step takes a commit.
const noticedPauses = 4

// PrepareNoticed is NewDraft and Prepare for a command that came in notices. It begins again if the topology has changed meanwhile, up
// to tries attempts in all. It does nothing for a command that does not decode.
func (m *Machine) PrepareNoticed(cmd []byte, tries int, pause func()) {
	pause = every(noticedPauses, pause)
	d, err := decodeDraft(m.Role, cmd, pause)
	for ; err == nil && d != nil && tries > 0; tries-- {
		if m.Prepare(d, pause) {
			return
		}
	}
}
