package replicate

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/membership"
)

// roster applies the rules of package identity to a running node: it tells them what the transport hears, stores their record, and
// publishes with which members Raft messages may flow. Its methods may be called concurrently. Until beginRoster it accepts everything.
type roster struct {
	env  rosterEnv
	wake chan struct{} // capacity 1; sent when there may be something to store or to do

	// What follows from the rules, for readers that must not wait for mu.
	silent   atomic.Bool                     // the node does not vote
	voting   atomic.Pointer[unanimity]       // nil unless the node is recovering
	carrying atomic.Pointer[map[uint64]bool] // by member: Raft messages may flow; never modified; nil before beginRoster

	storing sync.Mutex // guards file, and is held from Next until Stored; taken before mu
	file    *recordFile

	mu       sync.Mutex // guards below; taken before the lock of the peer table; never held during I/O
	rules    *identity.Node
	contacts map[uint64]attempt // what the rules were last told
	digest   uint64
}

// rosterEnv is what a roster needs from its node.
type rosterEnv struct {
	NodeID      uint64
	ClusterName string
	Joins       bool // the node finds its cluster by Config.Join
	Dir         string
	Cluster     *clusterMap
	Peers       *peers

	// Features is nil for a process that only asks to be admitted, and exchanges no Raft messages.
	Features featureGate

	// Announce sends a hello to all members now. It is called with a lock held, and must not block.
	Announce func()
}

// featureGate refuses the members that could not read the logs.
type featureGate interface {
	// judgeFeatures returns nil to accept a member. h is nil if the member sends no hello.
	judgeFeatures(node uint64, h *hello) *refusal

	// hasFeatures reports whether a member that was accepted earlier still has all required features. It must not block.
	hasFeatures(node uint64) bool
}

// anyFeatures is the featureGate that accepts all members.
type anyFeatures struct{}

func (anyFeatures) judgeFeatures(uint64, *hello) *refusal { return nil }
func (anyFeatures) hasFeatures(uint64) bool               { return true }

// newRoster returns a tracker without rules. It does not touch the directory yet.
func newRoster(env rosterEnv) *roster {
	if env.Features == nil {
		env.Features = anyFeatures{}
	}
	return &roster{env: env, wake: make(chan struct{}, 1), file: newRecordFile(env.Dir), contacts: map[uint64]attempt{}}
}

// attempt identifies a state of a peerView.
type attempt struct {
	contact contact
	heard   time.Time
}

// beginRoster starts the rules from the record that the directory has. It must be called before the transport is opened.
func (r *roster) beginRoster(stored identity.Record) {
	r.rules = identity.New(stored, slices.Collect(maps.Keys(r.env.Cluster.members())), newStreamID)
	r.consult(r.tellMembers)
}

// hasBegun reports whether beginRoster has been called.
func (r *roster) hasBegun() bool { return r.carrying.Load() != nil }

// withFile calls f with the file IDENTITY. No record is stored meanwhile.
func (r *roster) withFile(f func(*recordFile) error) error {
	r.storing.Lock()
	defer r.storing.Unlock()
	return f(r.file)
}

// Close closes the file IDENTITY.
func (r *roster) Close() {
	r.storing.Lock()
	defer r.storing.Unlock()
	r.file.close()
}

// changeMembers calls store, which puts a new member table into the cluster map, and passes that table to the rules. No hello is judged in
// between. It does nothing before beginRoster.
func (r *roster) changeMembers(store func()) {
	r.consult(func(rules *identity.Node) {
		store()
		r.tellMembers(rules)
	})
}

// consult calls f with rules that know the current contacts, and then publishes what follows from them.
func (r *roster) consult(f func(*identity.Node)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.rules == nil {
		return
	}
	for _, id := range r.env.Cluster.peerIDs() {
		// Only changes count, since the rules hear an answer a moment before the table has it.
		if v := r.env.Peers.view(id); r.contacts[id] != (attempt{v.contact, v.heard}) {
			r.contacts[id] = attempt{v.contact, v.heard}
			if v.contact == contactUp && v.earlier {
				r.rules.Reach(id, identity.Earlier)
			} else if v.contact != contactUp && v.contact != contactNone {
				r.rules.Reach(id, identity.Down)
			}
		}
	}
	f(r.rules)
	if electorate := r.rules.Electorate(); electorate == nil {
		r.voting.Store(nil)
	} else if b := r.voting.Load(); b == nil || !slices.Equal(b.electorate, electorate) {
		r.voting.Store(&unanimity{electorate: electorate, needed: len(r.env.Cluster.members()) / 2, granted: map[uint64]grants{}})
	}
	votes := r.rules.Votes()
	r.silent.Store(!votes)
	r.publishCarryingLocked(votes)
	if digest := r.rules.Digest(); digest != r.digest {
		r.digest = digest
		r.env.Announce()
		r.poke()
	}
}

// publishCarryingLocked replaces the map that carries reads, if the rules have changed their mind about a member.
func (r *roster) publishCarryingLocked(votes bool) {
	ids := r.env.Cluster.peerIDs()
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

// poke tells the receiver of wakeups that there may be something to store or to do.
func (r *roster) poke() { signal(r.wake) }

// wakeups returns the channel that poke sends to. Only one goroutine may receive from it.
func (r *roster) wakeups() <-chan struct{} { return r.wake }

// recovering reports whether restored copies are recovering, so that elections must be unanimous.
func (r *roster) recovering() bool { return r.voting.Load() != nil }

// storeRecord stores the record that next returns, if that is due.
func (r *roster) storeRecord(next func(*identity.Node) (identity.Record, bool), before func(identity.Record) error) (bool, error) {
	r.storing.Lock()
	defer r.storing.Unlock()
	var record identity.Record
	var due bool
	r.consult(func(rules *identity.Node) { record, due = next(rules) })
	if !due {
		return false, nil
	}
	var err error
	if before != nil {
		err = before(record)
	}
	if err == nil {
		err = r.file.write(record)
	}
	r.consult(func(rules *identity.Node) {
		rules.Facts.Frozen = true
		if err == nil {
			rules.Stored(record)
		}
	})
	return err == nil, err
}

// standing returns the stored record, and what the node is doing.
func (r *roster) standing() (record identity.Record, status identity.Status) {
	r.consult(func(rules *identity.Node) {
		record = rules.Record()
		status = rules.Status()
	})
	return record, status
}

// votes reports whether this node takes part in Raft: it is neither waiting to form a cluster, nor rejoining, nor kept out.
func (r *roster) votes() bool { return !r.silent.Load() }

// tellMembers passes the current table to the rules of identity.
func (r *roster) tellMembers(rules *identity.Node) {
	if table := r.env.Cluster.table(); table != nil {
		var members []uint64
		for _, m := range table.Members {
			members = append(members, m.Node)
		}
		if table.Replicas != 0 && len(members) > membership.MaxVoters {
			rules.Narrow()
		}
		rules.SetMembers(members, slices.Collect(maps.Keys(r.env.Cluster.voters())))
	}
}

// vacant returns an error if a member must not be replaced.
func (r *roster) vacant(node uint64) (err error) {
	r.consult(func(rules *identity.Node) {
		if rules.Occupied(node) {
			err = fmt.Errorf("node %d is running at %q, or was not tried there yet", node, r.env.Peers.view(node).address)
		}
	})
	return err
}

// retire notes that the replacement of a member begins. An error of the disk does not stop that: the other members note it too.
func (r *roster) retire(node uint64) {
	_, _ = r.storeRecord(func(rules *identity.Node) (identity.Record, bool) {
		rules.Retire(node)
		return rules.Next(false, uint64(time.Now().UnixMilli()))
	}, nil)
}
