package membership

import (
	"fmt"
	"maps"
	"time"
)

// Stop is a member's request to stop its process. It is part of the table, so that a grant and the start of a promotion or a removal
// cannot overlap. Package safety decides when to grant it.
type Stop struct {
	Asked     uint64 `json:",omitempty"` // the version of the table that took the request, which orders the waiting members, or 0
	Granted   uint64 `json:",omitempty"` // the version that granted or last renewed the reservation; 0 while the member waits
	ForMillis int64  `json:",omitempty"` // how long the reservation lasts from that version on
}

// Waits reports whether the member has asked, and has no reservation yet.
func (s Stop) Waits() bool { return s.Asked != 0 && s.Granted == 0 }

// For returns how long the reservation lasts.
func (s Stop) For() time.Duration { return time.Duration(s.ForMillis) * time.Millisecond }

// HoldsStop reports whether a member has a reservation, and so may be down at any moment.
func (t *Table) HoldsStop(node uint64) bool {
	m, _ := t.Member(node)
	return m.Stop.Granted != 0
}

// AskStop puts a member at the end of those that wait, unless it has asked already.
func (t *Table) AskStop(node uint64) *Table {
	return t.withStop(node, func(s Stop) Stop { return t.asked(s) })
}

// GrantStop gives a member a reservation, or renews it.
func (t *Table) GrantStop(node uint64, d time.Duration) *Table {
	return t.withStop(node, func(s Stop) Stop {
		return Stop{Asked: t.asked(s).Asked, Granted: t.Version + 1, ForMillis: (d + time.Millisecond - 1).Milliseconds()}
	})
}

// RevokeStop makes the holder of a reservation wait again, in its former place.
func (t *Table) RevokeStop(node uint64) *Table {
	return t.withStop(node, func(s Stop) Stop { return Stop{Asked: s.Asked} })
}

// EndStop ends the request or the reservation of a member, unless that has changed since it was the given one.
func (t *Table) EndStop(node uint64, was Stop) *Table {
	return t.withStop(node, func(s Stop) Stop {
		if s != was {
			return s
		}
		return Stop{}
	})
}

func (t *Table) asked(s Stop) Stop {
	if s.Asked == 0 {
		s.Asked = t.Version + 1
	}
	return s
}

func (t *Table) withStop(node uint64, change func(Stop) Stop) *Table {
	m, ok := t.Member(node)
	next := change(m.Stop)
	if !ok || next == m.Stop {
		return t
	}
	m.Stop = next
	return t.with(m)
}

// reservedVotes returns why the voters that remain without a node would have no majority once the holders of reservations have stopped, or
// "" if they would have one.
func (t *Table) reservedVotes(without uint64, voters []uint64, seen Statuses) string {
	holders := t.nodes(func(m Member) bool { return m.Node != without && t.HoldsStop(m.Node) })
	if len(holders) == 0 {
		return ""
	}
	after := maps.Clone(seen)
	for _, node := range holders {
		delete(after, node)
	}
	names := t.Names(seen)
	if after.noMajority(names, without, voters) == "" {
		return ""
	}
	return fmt.Sprintf("node %s has reserved a stop, and the majority needs it back first", names.List(holders))
}
