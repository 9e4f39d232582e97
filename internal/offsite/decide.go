package offsite

import (
	"slices"

	"github.com/boursemq/bourse/internal/offsite/logcopy"
)

// directory is what is known about the directory, as it was before this run.
type directory struct {
	logcopy.Survey
	note note
}

func directoryOf(s logcopy.Survey) directory {
	d := directory{Survey: s, note: decodeNote(s.Note)}
	d.Repaired = s.Repaired || s.Repairs > d.note.Repairs
	d.note.Repairs = min(d.note.Repairs, s.Repairs)        // Users delete the copies.
	if d.note.Closed != 0 && s.LastData >= d.note.Closed { // A run has used the directory without updating the note.
		d.note.writesAlone(d.note.Closed)
		d.note.Waited = false
		d.note.Closed = 0
	}
	return d
}

// isCovered reports whether the chain is known to have every record of the directory.
func (d *directory) isCovered() bool {
	return d.note.Closed != 0 && !d.Repaired && d.End.Next >= d.note.Closed
}

// continues reports whether the log of the directory is the one that the chain up to head has, or a later state of it.
func (d *directory) continues(head *link) bool {
	n := &d.note
	switch {
	case n.Chain != head.Chain || n.Past:
		return false
	case n.Restored == head.hash:
		return true
	case !slices.Contains(n.Runs, head.Run):
		return false
	case d.Repaired: // A repair may shorten the log, and a new base follows it.
		return true
	}
	return head.End.Next <= d.End.Next && (n.Shared == 0 || head.End.Next <= n.Shared)
}

type action byte

const (
	refuse action = iota
	beginChain
	continueChain
	restoreChain // after setting aside what the directory has
)

const restoreRemedy = "RestoreBucket or the command: bourse restore URL DIR"

// decide is the table of what a start does with a directory and the last link of its bucket, which is nil for an empty one. The rule is
// that a broker restores by itself only if that loses no confirmed record. A bucket that cannot be read is left to Open.
func decide(d *directory, head *link) (action, error) {
	switch n := &d.note; {
	case head == nil:
		return beginChain, nil
	case d.continues(head):
		return continueChain, nil

	case !d.HasData && head.is(lossless):
		return restoreChain, nil
	case !d.HasData && head.precedesFirstBase():
		return refuse, refusal("the directory is empty, and the first backup in the bucket was never completed; " +
			"start with the directory that it came from, or use a new prefix")
	case !d.HasData:
		return refuse, refusal("the directory is empty, and the bucket may lack confirmed jobs, because its broker is still running without "+
			"Wait or did not close; to accept the state of %s, use %s", showTime(head.Time), restoreRemedy)

	case n.Past:
		return refuse, refusal("the directory was restored to a time, so it cannot continue the backup in the bucket; use a new prefix")
	case n.Chain != head.Chain:
		return refuse, refusal("the bucket has the backup of another broker; use a new prefix, or an empty directory to restore that broker")
	case head.Number < n.Number:
		return refuse, refusal("the bucket has lost objects that the directory has seen in it; use a new prefix")

	case n.Waited && head.is(waits|lossless):
		return restoreChain, nil
	}
	return refuse, refusal("the bucket has a later state, of %s, and the directory may have confirmed jobs that the bucket lacks; to go on "+
		"from the bucket, move the directory away and use %s; to go on from the directory, use a new prefix",
		showTime(head.Time), restoreRemedy)
}
