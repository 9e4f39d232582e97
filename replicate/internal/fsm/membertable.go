package fsm

import (
	"encoding/json"
	"slices"

	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
)

// memberState is what the log of the metadata group says about the members. It is never modified.
//
// All nodes must begin a Raft group with the same replicas, also a node that opens the group long after the members have changed. Those are
// the voters of the table under which the group was created, so each change of the table notes the groups that are new since the last.
type memberState struct {
	Table     *membership.Table
	Foundings []founding `json:",omitempty"`
}

// founding lists the Raft groups that began with the same replicas.
type founding struct {
	Replicas map[uint64]string `json:",omitempty"` // nil means Table.Origin
	Groups   []uint64
}

// after returns the state after an entry of the kind raftentry.KindTable. It returns nil if the table in the entry is invalid, or another
// change came first. groups lists the Raft groups that exist now.
func (s *memberState) after(payload []byte, groups []uint64) *memberState {
	next := &memberState{Table: new(membership.Table)}
	if json.Unmarshal(payload[raftentry.HeaderBytes:], next.Table) != nil || !next.Table.Valid() ||
		s != nil && next.Table.Version != s.Table.Version+1 {
		return nil
	}
	var f founding
	if s != nil {
		f.Replicas = s.Table.Founders()
		next.Foundings = slices.Clip(s.Foundings)
	}
	if next.Table.Replicas != 0 && next.Table.Converted != next.Table.Version { // in a placed cluster the layout has the founders
		groups = nil
	}
	for _, group := range groups {
		if !slices.ContainsFunc(next.Foundings, func(f founding) bool { return slices.Contains(f.Groups, group) }) {
			f.Groups = append(f.Groups, group)
		}
	}
	slices.Sort(f.Groups)
	if f.Groups != nil {
		next.Foundings = append(next.Foundings, f)
	}
	return next
}

// founders returns the replicas with which a Raft group begins. nil means the founders of the cluster.
func (s *memberState) founders(group uint64) map[uint64]string {
	if s == nil || group == 1 {
		return nil
	}
	for _, f := range s.Foundings {
		if slices.Contains(f.Groups, group) {
			return f.Replicas
		}
	}
	return s.Table.Founders()
}

// changeMembers applies an entry of the kind raftentry.KindTable. The machine must have applied all commands before that entry.
func (r *Replica) changeMembers(payload []byte) (result uint64) {
	groups := r.machine.Shards()
	next := r.position.members.after(payload, groups)
	if next == nil {
		return resultStale
	}
	r.position.members = next
	r.table.Store(next.Table)
	if next.Table.Converted == next.Table.Version {
		r.position.layout = layout.Converted(next.Table, groups)
		r.layoutApplied(r.position.layout)
	}
	r.tableApplied()
	return ResultApplied
}
