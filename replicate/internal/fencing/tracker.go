package fencing

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/chans"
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

	// These fields are derived from the rules, for readers that must not wait for mu.
	silent   atomic.Bool                     // the node does not vote
	voting   atomic.Pointer[unanimity]       // nil unless the node is recovering
	carrying atomic.Pointer[map[uint64]bool] // by member: Raft messages may flow; never modified; nil before Begin

	// These have locks of their own.
	agreed    agreedLeaders
	landmarks landmarks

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
	// JudgeFeatures returns nil to accept a member.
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

// contactState is the part of a peers.View that shows whether an attempt to reach the member has ended since the last look.
type contactState struct {
	contact peers.Contact
	heard   time.Time
}

// Begin starts the rules from the record that the directory has. It must be called before the transport is opened.
func (t *Tracker) Begin(stored identity.Record) {
	t.rules = identity.New(stored, slices.Collect(maps.Keys(t.env.Cluster.Members())), randid.New)
	t.Consult(t.tellMembers)
}

// HasBegun reports whether Begin has been called.
func (t *Tracker) HasBegun() bool { return t.carrying.Load() != nil }

// WithFile calls f with the file IDENTITY. No record is stored meanwhile.
func (t *Tracker) WithFile(f func(*datadir.IdentityStore) error) error {
	t.storing.Lock()
	defer t.storing.Unlock()
	return f(t.file)
}

// Close closes the file IDENTITY.
func (t *Tracker) Close() {
	t.storing.Lock()
	defer t.storing.Unlock()
	t.file.Close()
}

// ChangeMembers calls store, which puts a new member table into the cluster map, and passes that table to the rules. No hello is judged in
// between. It does nothing before Begin.
func (t *Tracker) ChangeMembers(store func()) {
	t.Consult(func(rules *identity.Node) {
		store()
		t.tellMembers(rules)
	})
}

// Consult tells the rules about changes of the contacts, calls f with the rules under the lock, and then publishes what follows from them.
// Before Begin it does not call f.
func (t *Tracker) Consult(f func(*identity.Node)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.rules == nil {
		return
	}
	for _, id := range t.env.Cluster.PeerIDs() {
		// Only changes are passed on. The rules hear an answer just before the peer table does, and an old view must not undo it.
		if v := t.env.Peers.View(id); t.contacts[id] != (contactState{v.Contact, v.Heard}) {
			t.contacts[id] = contactState{v.Contact, v.Heard}
			if v.Contact != peers.Up && v.Contact != peers.Untried {
				t.rules.Unreachable(id)
			}
		}
	}
	f(t.rules)
	if electorate := t.rules.Electorate(); electorate == nil {
		t.voting.Store(nil)
	} else if b := t.voting.Load(); b == nil || !slices.Equal(b.electorate, electorate) {
		t.voting.Store(&unanimity{electorate: electorate, needed: len(t.env.Cluster.Members()) / 2, granted: map[uint64]grants{}})
	}
	votes := t.rules.Votes()
	t.silent.Store(!votes)
	t.publishCarryingLocked(votes)
	if digest := t.rules.Digest(); digest != t.digest {
		t.digest = digest
		t.env.Announce()
		t.Poke()
	}
}

// publishCarryingLocked replaces the map that Carries reads, if the answer has changed for some member.
func (t *Tracker) publishCarryingLocked(votes bool) {
	ids := t.env.Cluster.PeerIDs()
	carries := func(id uint64) bool { return votes && t.rules.CarriesIfVoting(id) }
	if before := t.carrying.Load(); before != nil && len(*before) == len(ids) && !slices.ContainsFunc(ids, func(id uint64) bool {
		carried, known := (*before)[id]
		return !known || carried != carries(id)
	}) {
		return
	}
	now := make(map[uint64]bool, len(ids))
	for _, id := range ids {
		now[id] = carries(id)
	}
	t.carrying.Store(&now)
}

// Poke tells the receiver of Wakeups that there may be something to store or to do.
func (t *Tracker) Poke() { chans.Notify(t.wake) }

// Wakeups returns the channel that Poke sends to. Only one goroutine may receive from it.
func (t *Tracker) Wakeups() <-chan struct{} { return t.wake }

// Recovering reports whether restored copies are recovering, so that elections must be unanimous.
func (t *Tracker) Recovering() bool { return t.voting.Load() != nil }

// StoreRecord stores the record that next returns, if next says that it is due, and reports whether it was stored. before, which may be
// nil, is called just before the write, and prevents it by returning an error. After any error the node announces that its counters are
// frozen.
func (t *Tracker) StoreRecord(next func(*identity.Node) (identity.Record, bool), before func(identity.Record) error) (bool, error) {
	t.storing.Lock()
	defer t.storing.Unlock()
	var record identity.Record
	var due bool
	t.Consult(func(rules *identity.Node) { record, due = next(rules) })
	if !due {
		return false, nil
	}
	var err error
	if before != nil {
		err = before(record)
	}
	if err == nil {
		err = t.file.Write(record)
	}
	t.Consult(func(rules *identity.Node) {
		rules.Facts.Frozen = true
		if err == nil {
			rules.Stored(record)
		}
	})
	return err == nil, err
}

// State returns the stored record, and what the node is doing.
func (t *Tracker) State() (record identity.Record, status identity.Status) {
	t.Consult(func(rules *identity.Node) {
		record = rules.Record()
		status = rules.Status()
	})
	return record, status
}

// Votes reports whether this node takes part in Raft: it is neither waiting to form a cluster, nor rejoining, nor kept out.
func (t *Tracker) Votes() bool { return !t.silent.Load() }

// tellMembers passes the current table to the rules of identity.
func (t *Tracker) tellMembers(rules *identity.Node) {
	if table := t.env.Cluster.Table(); table != nil {
		var members []uint64
		for _, m := range table.Members {
			members = append(members, m.Node)
		}
		if table.Replicas != 0 && len(members) > membership.MaxVoters {
			rules.Narrow()
		}
		rules.SetMembers(members, slices.Collect(maps.Keys(t.env.Cluster.Voters())))
	}
}

// CheckVacant returns an error if a member must not be replaced.
func (t *Tracker) CheckVacant(node uint64) (err error) {
	t.Consult(func(rules *identity.Node) {
		if rules.Occupied(node) {
			err = fmt.Errorf("node %s is running at %q, or was not tried there yet",
				t.env.Cluster.Name(node), t.env.Peers.View(node).Address)
		}
	})
	return err
}

// Retire notes that the replacement of a member begins. It ignores disk errors, because the other members note the replacement too.
func (t *Tracker) Retire(node uint64) {
	_, _ = t.StoreRecord(func(rules *identity.Node) (identity.Record, bool) {
		rules.Retire(node)
		return rules.Next(false, uint64(time.Now().UnixMilli()))
	}, nil)
}
