package membership

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/boursemq/bourse/engine"
)

const (
	// MaxVoters limits Table.Voters.
	MaxVoters = 7
	// MaxNodes is the maximum number of members.
	MaxNodes = 64
	// maxUnplacedNodes is the limit while every member stores every Raft group. It lets every voter have a successor at the same time.
	maxUnplacedNodes = 2 * MaxVoters

	// goneKept is how many former members a table remembers.
	goneKept = 32
)

// Role is the stage of a member's life. The values are part of the data format and of the protocol.
type Role int

// The roles.
const (
	Spare     Role = iota // it has non-voting replicas
	Promoting             // it votes in some Raft groups
	Voter
	Removing // it drains, and is then removed from one Raft group after the other
)

// Member is one node in a Table.
type Member struct {
	Node    uint64
	Name    string // the address by which Dragonboat knows it; it never changes
	Address string // where it was last reached
	Role    Role   `json:",omitempty"`
	Zone    string `json:",omitempty"` // the zone that it last announced; set only with Table.Replicas
	Naming

	// Generation is the version of the table that admitted its present replicas, and 0 for those of a founder.
	Generation uint64 `json:",omitempty"`
	Ticket     uint64 `json:",omitempty"` // identifies the request that began the generation
	Succeeds   bool   `json:",omitempty"` // another member had its address when it was admitted

	// Demoted is the version of the table that last demoted it, and 0 if none has since its generation began.
	Demoted  uint64 `json:",omitempty"`
	Demoting bool   `json:",omitempty"` // it is a Spare, but may still vote in some Raft groups

	Leaving   bool `json:",omitempty"` // its removal was decided
	Tentative bool `json:",omitempty"` // it is Leaving because it is being stopped, and only it may make that final
	Replaced  bool `json:",omitempty"` // the cluster removed it, and not an operator, so it may return as a new node
	Paused    bool `json:",omitempty"` // it is Removing or Demoting, but a voter has failed since, and other changes may go first

	Newcomer bool `json:",omitempty"` // it has not been ready in this generation, since it may be due to take a vote or replicas
	Stop     Stop `json:",omitzero"`

	Shutdown Shutdown `json:",omitempty"`
}

// Replica returns the id of the member's replicas. A founder that rejoined while the members were still fixed also has replicas with other
// ids.
func (m Member) Replica() uint64 { return m.Node ^ m.issued()<<32 }

// issued returns the version of the table that gave the member its present replica id.
func (m Member) issued() uint64 { return max(m.Generation, m.Demoted) }

// Owns reports whether a replica is of this member, in any generation.
func (m Member) Owns(replica uint64) bool { return uint32(replica) == uint32(m.Node) }

// GenerationOf returns the version of the table that issued the id of one of the member's replicas: a Generation, or a value of Demoted. A
// rejoin among fixed members sets the highest bit.
func (m Member) GenerationOf(replica uint64) uint64 {
	if generation := (replica ^ m.Node) >> 32; generation < 1<<31 {
		return generation
	}
	return 0
}

func (m Member) changing() bool {
	return m.Role == Promoting || (m.Role == Removing || m.Demoting) && !m.Paused
}

// yields reports whether others are to take the member's vote and replicas.
func (m Member) yields() bool { return m.Leaving || m.Shutdown == HandingOver }

func (m Member) stays() bool { return m.Role == Voter && !m.yields() }

// Gone is a former member.
type Gone struct {
	Node     uint64
	Replaced bool   `json:",omitempty"`
	Stopped  bool   `json:",omitempty"` // it had stopped in good order
	NodeName string `json:",omitempty"`
}

// Table lists the members of a cluster. It is never modified: changes return a new table, or the same one if there is nothing to do.
type Table struct {
	Cluster uint64
	Version uint64
	Voters  int               // how many members should vote
	Expect  int               // the Config.Expect that all members last had in common; a change of it sets Voters
	Members []Member          // by ascending Node
	Origin  map[uint64]string // the founders' names; groups created before the first change began with these
	Gone    []Gone            `json:",omitempty"` // the most recent ones

	// Replicas is the default number of nodes that store a queue. While it is 0, all members store every queue, and Role applies to all
	// Raft groups. Otherwise the cluster is placed: package layout says where the other groups are, and Role applies only to the metadata
	// group.
	Replicas  int    `json:",omitempty"`
	Converted uint64 `json:",omitempty"` // the version that first had Replicas; 0 if the cluster was formed with it

	// OnVoters says that spares store only the groups that have shards, or more replicas than there are voters. It needs Replicas.
	OnVoters bool `json:",omitempty"`

	Restored Restoration `json:",omitzero"`
}

// These are the errors of the methods that change a table.
var (
	ErrUnknown  = errors.New("no such member")
	ErrChanging = errors.New("a member is being promoted, demoted or removed")
	ErrUnsafe   = errors.New("unsafe")
)

// unsafeError says why a removal would cost the majority. It matches ErrUnsafe.
type unsafeError string

func (e unsafeError) Error() string { return string(e) }

// Is reports whether target is ErrUnsafe.
func (unsafeError) Is(target error) bool { return target == ErrUnsafe }

// NameOf returns the Name of a node that has joined.
func NameOf(node uint64) string { return fmt.Sprintf("node-%d:1", node) }

// First returns the first table of a cluster, in which all members vote.
func First(cluster uint64, names, addresses map[uint64]string, expect int) *Table {
	t := &Table{Cluster: cluster, Version: 1, Voters: max(expect, len(names)), Expect: expect, Origin: names}
	for _, node := range slices.Sorted(maps.Keys(names)) {
		t.Members = append(t.Members, Member{Node: node, Name: names[node], Address: addresses[node], Role: Voter})
	}
	return t
}

// Valid reports whether a table from another node or from a file has the shape that the methods rely on.
func (t *Table) Valid() bool {
	for i, m := range t.Members {
		if m.Node == 0 || m.Name == "" || m.Role < Spare || m.Role > Removing || i > 0 && t.Members[i-1].Node >= m.Node {
			return false
		}
		if !m.Naming.Valid() {
			return false
		}
	}
	if slices.ContainsFunc(t.Gone, func(g Gone) bool { return !Naming{NodeName: g.NodeName}.Valid() }) {
		return false
	}
	return t.Cluster != 0 && t.Version != 0 && len(t.Members) > 0 && len(t.Members) <= MaxNodes && t.Voters > 0
}

// Member returns the member with an id.
func (t *Table) Member(node uint64) (Member, bool) {
	i, ok := t.index(node)
	if !ok {
		return Member{}, false
	}
	return t.Members[i], true
}

func (t *Table) index(node uint64) (int, bool) {
	return slices.BinarySearchFunc(t.Members, node, func(m Member, node uint64) int { return cmp.Compare(m.Node, node) })
}

// Former returns what is remembered of a removed member.
func (t *Table) Former(node uint64) (Gone, bool) {
	if i := slices.IndexFunc(t.Gone, func(g Gone) bool { return g.Node == node }); i >= 0 {
		return t.Gone[i], true
	}
	return Gone{}, false
}

// Founders returns the initial replicas of a Raft group that is created under this table, with their names.
func (t *Table) Founders() map[uint64]string {
	all := map[uint64]string{}
	for _, m := range t.Members {
		if m.Role == Voter {
			all[m.Replica()] = m.Name
		}
	}
	return all
}

func (t *Table) nodes(is func(Member) bool) (all []uint64) {
	for _, m := range t.Members {
		if is(m) {
			all = append(all, m.Node)
		}
	}
	return all
}

func (t *Table) next() *Table {
	next := *t
	next.Version++
	next.Members = slices.Clone(t.Members)
	next.Gone = slices.Clone(t.Gone)
	return &next
}

// with returns the next table, with a member changed or added.
func (t *Table) with(m Member) *Table {
	next := t.next()
	if i, ok := t.index(m.Node); ok {
		next.Members[i] = m
	} else {
		next.Members = slices.Insert(next.Members, i, m)
	}
	return next
}

func (t *Table) without(m Member) *Table {
	next := t.next()
	next.Members = slices.DeleteFunc(next.Members, func(o Member) bool { return o.Node == m.Node })
	gone := Gone{Node: m.Node, Replaced: m.Replaced, Stopped: m.Shutdown != NoShutdown, NodeName: m.NodeName}
	next.Gone = append(next.Gone[max(0, len(next.Gone)+1-goneKept):], gone)
	return next
}

// Admit adds an empty node as a spare.
func (t *Table) Admit(node uint64, address string) (*Table, error) {
	if m, ok := t.Member(node); ok && m.Name == NameOf(node) {
		return t, nil
	}
	if slices.ContainsFunc(t.Members, func(m Member) bool { return m.Owns(node) }) {
		return nil, fmt.Errorf("a member has the id %d already. Empty the directory of the new node, so that it draws another", node)
	}
	if len(t.Members) >= maxUnplacedNodes && t.Replicas == 0 {
		return nil, fmt.Errorf("the cluster has %d nodes, which is the limit while each stores every queue. Rebalance it, remove a node, "+
			"or make further instances clients", maxUnplacedNodes)
	}
	if len(t.Members) >= MaxNodes {
		return nil, fmt.Errorf("the cluster has %d nodes, which is the limit. Remove one, or make further instances clients", MaxNodes)
	}
	m := Member{Node: node, Name: NameOf(node), Address: address, Generation: t.Version + 1}
	m.Succeeds = slices.ContainsFunc(t.Members, func(o Member) bool { return o.Address == address })
	next := t.with(m)
	next.Gone = slices.DeleteFunc(next.Gone, func(g Gone) bool { return g.Node == node })
	return next, nil
}

// Renew gives a member that has lost its data a new generation of replicas, and makes it a spare. ticket identifies the request, so that
// repeating it changes nothing.
func (t *Table) Renew(node, ticket uint64) (*Table, error) {
	m, ok := t.Member(node)
	switch {
	case !ok:
		return nil, ErrUnknown
	case m.Ticket == ticket:
		return t, nil
	case m.Leaving:
		return nil, errors.New("it is being removed")
	}
	m.Role = Spare
	m.Generation = t.Version + 1
	m.Ticket = ticket
	m.Demoted = 0
	m.Demoting = false
	m.Paused = false
	return t.with(m), nil
}

// WithVoters sets how many members should vote.
func (t *Table) WithVoters(voters int) *Table {
	if voters == t.Voters {
		return t
	}
	next := t.next()
	next.setVoters(voters)
	return next
}

// setVoters sets Voters. A cluster that began with one or two voters has as many replicas, and must not keep so few when it grows. Fewer
// voters never cost a queue its replicas.
func (t *Table) setVoters(voters int) {
	t.Voters = voters
	if t.OnVoters {
		t.Replicas = max(t.Replicas, min(voters, 3))
	}
}

// confineToVoters sets OnVoters in a table that has just got its Replicas.
func (t *Table) confineToVoters() {
	t.OnVoters = true
	t.Replicas = min(t.Replicas, t.Voters)
}

// WithReplicas sets Replicas, and lets the queues spread over all members. Setting it for the first time requires the same voters in all
// Raft groups, so that fails with ErrChanging while a member is being promoted, demoted or removed.
func (t *Table) WithReplicas(replicas int) (*Table, error) {
	if replicas == t.Replicas && !t.OnVoters {
		return t, nil
	}
	next := t.next()
	next.Replicas = replicas
	next.OnVoters = false
	if t.Replicas != 0 {
		return next, nil
	}
	if slices.ContainsFunc(t.Members, func(m Member) bool { return m.Role == Promoting || m.Role == Removing || m.Demoting }) {
		return nil, ErrChanging
	}
	next.Converted = next.Version
	return next, nil
}

// Remove marks a member as leaving. It refuses if no majority would be running among the remaining voters and the spares that can take the
// member's place.
func (t *Table) Remove(node uint64, seen Statuses) (*Table, error) {
	m, ok := t.Member(node)
	switch {
	case !ok:
		return nil, ErrUnknown
	case m.Leaving && !m.Replaced && !m.Tentative:
		return t, nil
	case seen[node].Relays != "":
		return nil, unsafeError(seen[node].Relays + ". Repair that link first, or add a node")
	}
	if m.Role != Spare && m.Role != Removing {
		after := t.nodes(func(o Member) bool { return o.Node != node && !o.Leaving && o.Role != Spare })
		spares := t.nodes(func(o Member) bool { return o.Role == Spare && !o.Leaving && seen[o.Node].Up })
		after = append(after, spares[:max(0, min(len(spares), t.Voters-len(after)))]...)
		if why := seen.noMajority(t.Names(seen), node, after); why != "" {
			return nil, unsafeError(why)
		}
	}
	m.Leaving = true
	m.Tentative = false
	m.Replaced = false
	return t.with(m), nil
}

// noMajority returns why the voters that remain without a node would have no running majority, or "" if they would have one.
func (s Statuses) noMajority(names engine.NodeNames, without uint64, voters []uint64) string {
	if len(voters) == 0 {
		return fmt.Sprintf("node %s is the last voter that stays. Start another node first", names.Of(without))
	}
	var down []string
	for _, node := range voters {
		if !s[node].Up {
			down = append(down, "node "+names.Of(node))
		}
	}
	if up := len(voters) - len(down); 2*up <= len(voters) {
		return fmt.Sprintf("without node %s only %d of %d voters would be running; down: %s. Start or remove those first, or add a node",
			names.Of(without), up, len(voters), strings.Join(down, ", "))
	}
	return ""
}
