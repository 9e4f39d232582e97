package replicate

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/boursemq/bourse/replicate/internal/identity"
)

// roster connects the rules of package identity with the transport. Until begin it accepts everything, which tests of the transport use.
type roster struct {
	wake   chan struct{}             // fixed by begin; capacity 1; sent when there may be something to store or to do
	silent atomic.Bool               // the node does not vote
	voting atomic.Pointer[unanimity] // nil: the node is not recovering

	storing sync.Mutex // guards file, and is held from Next until Stored; before mu
	file    recordFile

	mu       sync.Mutex // guards below; before the lock of peers; never held during I/O
	rules    *identity.Node
	contacts map[uint64]attempt // what the rules were last told
	digest   uint64
}

// attempt identifies a state of a peerView.
type attempt struct {
	contact contact
	heard   time.Time
}

// claim is the section of a hello that says whose data a node has.
type claim = identity.Claim

// refusalHeld is the kind of a refusal that is no problem by itself: it is brief, or the roster reports its cause.
const refusalHeld problemKind = "held"

// beginRoster must be called before open.
func (t *transport) beginRoster(stored identity.Record) {
	t.prepare()
	r := &t.roster
	r.wake = make(chan struct{}, 1)
	r.contacts = map[uint64]attempt{}
	r.rules = identity.New(stored, slices.Collect(maps.Keys(t.members())), newStreamID)
	t.consult(t.tellMembers)
}

// consult calls f with rules that know the current contacts, and then publishes what follows from them.
func (t *transport) consult(f func(*identity.Node)) {
	r := &t.roster
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.rules == nil {
		return
	}
	for id := range t.remotes() {
		// Only changes count, since the rules hear an answer a moment before the table has it.
		if v := t.peers.view(id); r.contacts[id] != (attempt{v.contact, v.heard}) {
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
		r.voting.Store(&unanimity{electorate: electorate, needed: len(t.members()) / 2, granted: map[uint64]grants{}})
	}
	votes := r.rules.Votes()
	r.silent.Store(!votes)
	for id, to := range t.remotes() {
		to.carrying.Store(votes && r.rules.CarriesIfVoting(id))
	}
	if digest := r.rules.Digest(); digest != r.digest {
		r.digest = digest
		t.greetNow()
		r.poke()
	}
}

func (r *roster) poke() { signal(r.wake) }

// storeRecord stores the record that next returns, if that is due.
func (t *transport) storeRecord(next func(*identity.Node) (identity.Record, bool), before func(identity.Record) error) (bool, error) {
	r := &t.roster
	r.storing.Lock()
	defer r.storing.Unlock()
	var record identity.Record
	var due bool
	t.consult(func(rules *identity.Node) { record, due = next(rules) })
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
	t.consult(func(rules *identity.Node) {
		rules.Facts.Frozen = true
		if err == nil {
			rules.Stored(record)
		}
	})
	return err == nil, err
}

// standing returns the stored record, and what the node is doing.
func (t *transport) standing() (r identity.Record, s identity.Status) {
	t.consult(func(rules *identity.Node) { r, s = rules.Record(), rules.Status() })
	return r, s
}

// claimFor returns the claim for a member.
func (t *transport) claimFor(uint64) (c claim) {
	t.consult(func(rules *identity.Node) { c = rules.Claim() })
	return c
}

// judge decides about each hello of a member whose settings match, on both ends of a connection and before any Raft message. It runs
// before the hello is entered in peers. A refused hello changes no address. answered: it came from where this node dials the member.
func (t *transport) judge(h *hello, answered bool) *refusal {
	verdict, member := identity.Accepted, true
	t.consult(func(rules *identity.Node) {
		verdict = identity.Undecided
		if h.Claim.Node == h.Node {
			verdict = rules.Hear(&h.Claim, answered)
			member = h.Claim.Phase == identity.Member
		}
	})
	t.roster.poke()
	self := t.cfg.NodeID
	switch verdict {
	case identity.Accepted:
		if !member { // it gets no Raft messages anyway, and may be on its way to another cluster
			return nil
		}
		return t.judgeFeatures(h.Node, h)
	case identity.Duplicate:
		return &refusal{Kind: problemDuplicateNode, Node: h.Node, Text: fmt.Sprintf("two processes run as node %d: node %d reaches the "+
			"member at %q, and refuses another one that announces %q. Stop that process: %s",
			h.Node, self, t.peers.view(h.Node).address, h.Address, t.cfg.duplicateCause())}
	case identity.OtherCluster:
		return &refusal{Kind: problemOtherCluster, Text: fmt.Sprintf("nodes %d and %d have the data of different clusters named %q: "+
			"empty nodes have formed a new one, a volume is misplaced, or a file %s was deleted. Both keep their data, and each may hold "+
			"the only copy of confirmed messages. Start the right volumes if they exist. Otherwise choose one node. %s",
			min(self, h.Node), max(self, h.Node), t.cfg.Cluster, identityFile, choiceText)}
	case identity.Undecided:
		return &refusal{Kind: refusalHeld, Text: fmt.Sprintf("node %d checks whether another process runs as node %d", self, h.Node)}
	case identity.Rejoining, identity.Outdated, identity.Conflicting:
	}
	_, text := outsider(h.Node, verdict)
	return &refusal{Kind: refusalHeld, Text: text}
}

// judgeEarlier decides about a member that sends no hello, as earlier releases do. It is asked for each connection.
func (t *transport) judgeEarlier(node uint64) *refusal {
	accepts := true
	t.consult(func(rules *identity.Node) { accepts = rules.AcceptsEarlier() })
	if why := t.judgeFeatures(node, nil); why != nil || accepts {
		return why
	}
	return &refusal{Kind: problemOldRelease, Node: node, Text: fmt.Sprintf("node %d runs an earlier release, which cannot show whose "+
		"data it has. A cluster accepts that only until all members have been upgraded. Run the current release on node %[1]d", node)}
}

// overhear is told of the Raft messages of an earlier release that are dropped. They are the only sign of whether its cluster has run: a
// replica that has never had a leader asks for pre-votes, with a log of the first term.
func (t *transport) overhear(node uint64, all []pb.Message) {
	pristine := !slices.ContainsFunc(all, func(m pb.Message) bool { return m.Type != pb.RequestPreVote || m.LogTerm > 1 })
	t.consult(func(rules *identity.Node) { rules.Overhear(node, pristine) })
	t.roster.poke()
}

// carries reports whether Raft messages may flow to and from a member now. It is asked for each batch and chunk, and must not block.
func (t *transport) carries(node uint64) bool {
	r := t.remotes()[node]
	return (t.roster.wake == nil || r != nil && r.carrying.Load()) && t.hasFeatures(node)
}

// votes reports whether this node takes part in Raft: it is neither waiting to form a cluster, nor rejoining, nor kept out.
func (t *transport) votes() bool { return !t.roster.silent.Load() }

// withoutForgotten drops the messages that show this node to have forgotten entries, and the votes that it must not count yet.
func (n *Node) withoutForgotten(all []pb.Message) []pb.Message {
	voting := n.transport.roster.voting.Load()
	return slices.DeleteFunc(all, func(m pb.Message) bool {
		if m.Type == pb.RequestVoteResp && !m.Reject && voting != nil {
			return !voting.counts(m.ShardID, m.Term, n.nodeOf(m.From))
		}
		return m.Type == pb.Heartbeat && m.Commit > 0 && n.beyondLog(&m)
	})
}

// beyondLog reports whether a heartbeat commits entries that are not in the log, at which the library would panic. A leader commits no more
// than the follower has acknowledged.
func (n *Node) beyondLog(m *pb.Message) bool {
	n.mu.Lock()
	l := n.logs[m.ShardID]
	var reader dragonboat.ReadonlyLogReader
	if l != nil {
		reader = l.reader
	}
	n.mu.Unlock()
	switch {
	case l == nil:
		return false
	case reader == nil:
		return true // it cannot be checked yet
	case m.Commit <= l.replica.index.Load() || m.To != n.replicaID(m.ShardID):
		return false
	}
	if _, last := reader.GetRange(); m.Commit <= last {
		return false
	}
	n.transport.consult(func(rules *identity.Node) { rules.Forget(n.nodeOf(m.From)) })
	return true
}

// unanimity makes elections unanimous while restored copies recover. A majority of copies could elect a log that lacks what another copy
// has applied. Its methods may be called concurrently.
type unanimity struct {
	electorate []uint64 // fixed, as is needed
	needed     int      // votes of others with which the library wins

	mu      sync.Mutex // guards below; leaf
	granted map[uint64]grants
}

// grants are the votes for this node in one term.
type grants struct {
	term  uint64
	nodes []uint64
}

// counts reports whether the library gets a vote. It gets only the last ones, so that it wins when the whole electorate has voted.
func (u *unanimity) counts(shard, term, node uint64) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	cast := u.granted[shard]
	if term > cast.term {
		cast = grants{term: term}
	}
	if term < cast.term || slices.Contains(cast.nodes, node) || !slices.Contains(u.electorate, node) {
		return false
	}
	cast.nodes = append(cast.nodes, node)
	u.granted[shard] = cast
	return len(u.electorate)-len(cast.nodes) < u.needed
}
