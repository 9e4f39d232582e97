package backend

import "errors"

// ErrOtherBroker is remote.ErrOtherBroker.
var ErrOtherBroker = errors.New("bourse: another broker")

// Identity tells the data of one broker from that of another, and from an earlier state of its own. Servers send it to clients, so the
// names of its fields must not change.
type Identity struct {
	ID uint64 // random; 0: unknown
	// Origin is the ID that OutboxTarget.KeepOrigin has first stored in the data, or else ID. A server of a4fbc666 has none.
	Origin uint64

	// A copy of a directory has the ID of the original, so a single process also records its runs. Run.ID is 0 if it cannot.
	Run     Run
	Earlier []Run // the latest runs before this one, oldest first

	// UploadsLater says that the broker has Options.Offsite without Wait, so that the loss of its disk loses confirmed messages.
	UploadsLater bool
}

// Run is the time between the opening and the closing of a directory.
type Run struct {
	Number   uint64 // from 1
	ID       uint64 // random
	Position uint64 // up to which its log is durable; for an earlier run, where the next one found the end of the log
}

// Change returns how now differs from before, or "" if it has all that was durable then, as far as that is known.
func (now *Identity) Change(before *Identity) string {
	switch {
	case now.ID == 0 || before.ID == 0:
		return ""
	case now.ID != before.ID:
		return "it was restored or emptied, or is unrelated"
	case now.Run.ID == 0 || before.Run.ID == 0 || now.Run.ID == before.Run.ID:
		return ""
	case len(now.Earlier) > 0 && before.Run.Number < now.Earlier[0].Number:
		return ""
	}
	for _, r := range now.Earlier {
		if r.ID == before.Run.ID && r.Position >= before.Run.Position {
			return ""
		}
	}
	return "its directory was replaced by an earlier copy"
}
