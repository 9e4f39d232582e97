package fencing

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/replicate/internal/chansync"
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/randid"
)

// Tracker applies the rules of package identity to a running node: it tells them what the transport hears, stores their record, and
// publishes with which members Raft messages may flow. Its methods may be called concurrently. Until Begin it accepts everything.
type Tracker struct {
	env  Env
	wake chan struct{} // capacity 1; sent when there may be something to store or to do

	// What follows from the rules, for readers that must not wait for mu.
	silent   atomic.Bool                     // the node does not vote
	voting   atomic.Pointer[unanimity]       // nil unless the node is recovering
	carrying atomic.Pointer[map[uint64]bool] // by member: Raft messages may flow; never modified; nil before Begin

	storing sync.Mutex // guards file, and is held from Next until Stored; taken before mu
	file    *datadir.IdentityStore

	mu       sync.Mutex // guards below; taken before the lock of the peer table; never held during I/O
	rules    *identity.Node
	contacts map[uint64]contactState // what the rules were last told
	digest   uint64
}

// Env is what a Tracker needs from its node.
type Env struct {
	NodeID      uint64
	ClusterName string
	Joins       bool // the node finds its cluster by Config.Join
	Dir         string
	Cluster     *clustermap.Map
	Peers       *peers.Table

	// Features is nil for a process that only asks to be admitted, and exchanges no Raft messages.
	Features FeatureGate

	// Announce sends a hello to all members now. It is called with a lock held, and must not block.
	Announce func()
}

// FeatureGate refuses the members that could not read the logs.
type FeatureGate interface {
	// JudgeFeatures returns nil to accept a member. h is nil if the member sends no hello.
	JudgeFeatures(node uint64, h *peers.Hello) *peers.Refusal

	// HasFeatures reports whether a member that was accepted earlier still has all required features. It must not block.
	HasFeatures(node uint64) bool
}

// anyFeatures is the FeatureGate that accepts all members.
type anyFeatures struct{}

func (anyFeatures) JudgeFeatures(uint64, *peers.Hello) *peers.Refusal { return nil }
func (anyFeatures) HasFeatures(uint64) bool                           { return true }

// New returns a tracker without rules. It does not touch the directory yet.
func New(env Env) *Tracker {
	if env.Features == nil {
		env.Features = anyFeatures{}
	}
	return &Tracker{env: env, wake: make(chan struct{}, 1), file: datadir.NewIdentityStore(env.Dir), contacts: map[uint64]contactState{}}
}

// contactState identifies a state of a peers.View.
type contactState struct {
	contact peers.Contact
	heard   time.Time
}

// Begin starts the rules from the record that the directory has. It must be called before the transport is opened.
func (r *Tracker) Begin(stored identity.Record) {
	r.rules = identity.New(stored, slices.Collect(maps.Keys(r.env.Cluster.Members())), randid.New)
	r.Consult(r.tellMembers)
}

// HasBegun reports whether Begin has been called.
func (r *Tracker) HasBegun() bool { return r.carrying.Load() != nil }

// WithFile calls f with the file IDENTITY. No record is stored meanwhile.
func (r *Tracker) WithFile(f func(*datadir.IdentityStore) error) error {
	r.storing.Lock()
	defer r.storing.Unlock()
	return f(r.file)
}

// Close closes the file IDENTITY.
func (r *Tracker) Close() {
	r.storing.Lock()
	defer r.storing.Unlock()
	r.file.Close()
}

// ChangeMembers calls store, which puts a new member table into the cluster map, and passes that table to the rules. No hello is judged in
// between. It does nothing before Begin.
func (r *Tracker) ChangeMembers(store func()) {
	r.Consult(func(rules *identity.Node) {
		store()
		r.tellMembers(rules)
	})
}

// Consult calls f with rules that know the current contacts, and then publishes what follows from them.
func (r *Tracker) Consult(f func(*identity.Node)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.rules == nil {
		return
	}
	for _, id := range r.env.Cluster.PeerIDs() {
		// Only changes count, since the rules hear an answer a moment before the table has it.
		if v := r.env.Peers.View(id); r.contacts[id] != (contactState{v.Contact, v.Heard}) {
			r.contacts[id] = contactState{v.Contact, v.Heard}
			if v.Contact == peers.Up && v.EarlierRelease {
				r.rules.Reach(id, identity.Earlier)
			} else if v.Contact != peers.Up && v.Contact != peers.Untried {
				r.rules.Reach(id, identity.Down)
			}
		}
	}
	f(r.rules)
	if electorate := r.rules.Electorate(); electorate == nil {
		r.voting.Store(nil)
	} else if b := r.voting.Load(); b == nil || !slices.Equal(b.electorate, electorate) {
		r.voting.Store(&unanimity{electorate: electorate, needed: len(r.env.Cluster.Members()) / 2, granted: map[uint64]grants{}})
	}
	votes := r.rules.Votes()
	r.silent.Store(!votes)
	r.publishCarryingLocked(votes)
	if digest := r.rules.Digest(); digest != r.digest {
		r.digest = digest
		r.env.Announce()
		r.Poke()
	}
}

// publishCarryingLocked replaces the map that carries reads, if the rules have changed their mind about a member.
func (r *Tracker) publishCarryingLocked(votes bool) {
	ids := r.env.Cluster.PeerIDs()
	carries := func(id uint64) bool { return votes && r.rules.CarriesIfVoting(id) }
	if before := r.carrying.Load(); before != nil && len(*before) == len(ids) && !slices.ContainsFunc(ids, func(id uint64) bool {
		carried, known := (*before)[id]
		return !known || carried != carries(id)
	}) {
		return
	}
	now := make(map[uint64]bool, len(ids))
	for _, id := range ids {
		now[id] = carries(id)
	}
	r.carrying.Store(&now)
}

// Poke tells the receiver of wakeups that there may be something to store or to do.
func (r *Tracker) Poke() { chansync.Signal(r.wake) }

// Wakeups returns the channel that poke sends to. Only one goroutine may receive from it.
func (r *Tracker) Wakeups() <-chan struct{} { return r.wake }

// Recovering reports whether restored copies are recovering, so that elections must be unanimous.
func (r *Tracker) Recovering() bool { return r.voting.Load() != nil }

// StoreRecord stores the record that next returns, if that is due.
func (r *Tracker) StoreRecord(next func(*identity.Node) (identity.Record, bool), before func(identity.Record) error) (bool, error) {
	r.storing.Lock()
	defer r.storing.Unlock()
	var record identity.Record
	var due bool
	r.Consult(func(rules *identity.Node) { record, due = next(rules) })
	if !due {
		return false, nil
	}
	var err error
	if before != nil {
		err = before(record)
	}
	if err == nil {
		err = r.file.Write(record)
	}
	r.Consult(func(rules *identity.Node) {
		rules.Facts.Frozen = true
		if err == nil {
			rules.Stored(record)
		}
	})
	return err == nil, err
}

// State returns the stored record, and what the node is doing.
func (r *Tracker) State() (record identity.Record, status identity.Status) {
	r.Consult(func(rules *identity.Node) {
		record = rules.Record()
		status = rules.Status()
	})
	return record, status
}

// Votes reports whether this node takes part in Raft: it is neither waiting to form a cluster, nor rejoining, nor kept out.
func (r *Tracker) Votes() bool { return !r.silent.Load() }

// tellMembers passes the current table to the rules of identity.
func (r *Tracker) tellMembers(rules *identity.Node) {
	if table := r.env.Cluster.Table(); table != nil {
		var members []uint64
		for _, m := range table.Members {
			members = append(members, m.Node)
		}
		if table.Replicas != 0 && len(members) > membership.MaxVoters {
			rules.Narrow()
		}
		rules.SetMembers(members, slices.Collect(maps.Keys(r.env.Cluster.Voters())))
	}
}

// CheckVacant returns an error if a member must not be replaced.
func (r *Tracker) CheckVacant(node uint64) (err error) {
	r.Consult(func(rules *identity.Node) {
		if rules.Occupied(node) {
			err = fmt.Errorf("node %d is running at %q, or was not tried there yet", node, r.env.Peers.View(node).Address)
		}
	})
	return err
}

// Retire notes that the replacement of a member begins. An error of the disk does not stop that: the other members note it too.
func (r *Tracker) Retire(node uint64) {
	_, _ = r.StoreRecord(func(rules *identity.Node) (identity.Record, bool) {
		rules.Retire(node)
		return rules.Next(false, uint64(time.Now().UnixMilli()))
	}, nil)
}
