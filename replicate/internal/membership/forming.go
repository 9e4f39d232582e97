package membership

import (
	"maps"
	"slices"
)

// Proposal is an offer to form a cluster. It is never modified.
type Proposal struct {
	Cluster  uint64 // random; it identifies the proposal too
	Proposer uint64
	Nodes    map[uint64]string // the addresses of all nodes that must promise, including the proposer
	Expect   int
	Replicas int               `json:",omitempty"` // Table.Replicas
	OnVoters bool              `json:",omitempty"` // Table.OnVoters
	Zones    map[uint64]string `json:",omitempty"` // of Nodes; only with Replicas
	Namings  map[uint64]Naming `json:",omitempty"` // of Nodes
}

// Seeker is the state of an empty node that is looking for a cluster to join or to form.
type Seeker struct {
	Node    uint64
	Address string
	Expect  int
	Promise *Proposal `json:",omitempty"` // it is durable before it is announced

	// Replicas is the Table.Replicas that the node asks for. The new cluster is placed only if all its seekers set it.
	Replicas int    `json:",omitempty"`
	OnVoters bool   `json:",omitempty"` // likewise
	Zone     string `json:",omitempty"`
	Naming

	// JoinsOnly says that the node takes no part in forming a cluster: it has been in one, or has a RestoreID.
	JoinsOnly bool   `json:",omitempty"`
	RestoreID string `json:",omitempty"` // Config.RestoreID
	Left      string `json:",omitempty"` // the Config.RestoreID of the cluster that it has left
}

// Form returns the promise that a seeker is to store next, and the first table of the cluster if that has formed.
//
// others are the seekers that answered in the latest round of calls, in which no node knew of a cluster. complete says that every Join
// address answered. The caller begins a round only after the result of the previous round is durable.
func (s Seeker) Form(others []Seeker, complete bool, random func() uint64) (promise *Proposal, formed *Table) {
	met, expect := map[uint64]string{s.Node: s.Address}, s.Expect
	for _, o := range others {
		met[o.Node] = o.Address
		expect = max(expect, o.Expect)
	}
	bound := func(o Seeker) bool { return o.Promise != nil && o.Promise.Cluster == s.Promise.Cluster }
	switch p := s.Promise; {
	case p != nil && p.Proposer != s.Node:
		if slices.ContainsFunc(others, func(o Seeker) bool { return o.Node == p.Proposer && !bound(o) }) {
			return nil, nil
		}
		return p, nil
	case !complete:
		return nil, nil
	case p != nil && !maps.Equal(met, p.Nodes):
		return nil, nil
	case p != nil && slices.ContainsFunc(others, func(o Seeker) bool { return !bound(o) }):
		return p, nil
	case p != nil:
		return p, p.table()
	}
	if proposer := slices.Min(slices.Collect(maps.Keys(met))); proposer != s.Node {
		for _, o := range others {
			if p := o.Promise; o.Node == proposer && p != nil && p.Proposer == proposer && covers(p.Nodes, met) {
				return p, nil
			}
		}
	} else if len(met) >= expect {
		p := &Proposal{Cluster: random(), Proposer: s.Node, Nodes: met, Expect: expect}
		all := append(slices.Clip(others), s)
		p.place(all)
		p.name(all)
		if len(p.candidates()) >= expect {
			return p, nil
		}
	}
	return nil, nil
}

// place sets Replicas, OnVoters and Zones if all seekers ask for a placed cluster.
func (p *Proposal) place(all []Seeker) {
	if slices.ContainsFunc(all, func(s Seeker) bool { return s.Replicas == 0 }) {
		return
	}
	p.OnVoters = !slices.ContainsFunc(all, func(s Seeker) bool { return !s.OnVoters })
	p.Zones = map[uint64]string{}
	for _, s := range all {
		p.Replicas = max(p.Replicas, s.Replicas)
		p.Zones[s.Node] = s.Zone
	}
}

// covers reports whether a proposal includes all nodes that a seeker has met. If it does not, the nodes that it leaves out could form a
// second cluster.
func covers(proposed, met map[uint64]string) bool {
	for node := range met {
		if proposed[node] == "" {
			return false
		}
	}
	return true
}

// table returns the first table. Its members are the nodes with the lowest ids, spread over as many zones as possible. The other nodes join
// like any later node.
func (p *Proposal) table() *Table {
	names, inZone, left := map[uint64]string{}, map[string]int{}, p.candidates()
	for range p.Expect {
		node := slices.MinFunc(left, func(a, b uint64) int { return inZone[p.Zones[a]] - inZone[p.Zones[b]] })
		names[node] = NameOf(node)
		if p.Zones[node] != "" {
			inZone[p.Zones[node]]++
		}
		left = slices.DeleteFunc(left, func(other uint64) bool { return other == node })
	}
	t := First(p.Cluster, names, p.Nodes, p.Expect)
	t.Replicas = p.Replicas
	if p.OnVoters {
		t.confineToVoters()
	}
	for i := range t.Members {
		t.Members[i].Zone = p.Zones[t.Members[i].Node]
		t.Members[i].Naming = p.Namings[t.Members[i].Node]
	}
	return t
}
