package group

import (
	"maps"
	"slices"
	"sync"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"
)

// A new group has no leader whose silence Raft would have to wait out, and a declaration waits for its first election. So one founder
// campaigns as soon as its replica has started. It can only campaign for firstTerm, and so never deposes a leader. If it is down or loses,
// the election timers take over.

const (
	foundingTerm = 1 // of the entries that add the first members
	firstTerm    = 2
	campaignRTT  = 4 // how long the founder keeps trying; each attempt resets its election timer
)

// campaign is the attempt of a founder to become the first leader.
type campaign struct {
	since   time.Time
	message pb.Message
}

// planCampaign makes run campaign if the replica, which has just started, is the founder whose turn it is. The metadata group is left out,
// since its members start at any time.
func (l *Log) planCampaign(founders map[uint64]string) {
	ids := slices.Sorted(maps.Keys(founders))
	count := uint64(len(ids))
	if _, last := l.StoredRange(); l.groupID == 1 || count == 0 || last > count || ids[l.groupID%count] != l.ReplicaID() {
		return
	}
	message := pb.Message{Type: pb.TimeoutNow, ShardID: l.groupID, From: ids[(l.groupID+1)%count], To: l.ReplicaID(), Term: foundingTerm}
	l.campaign.Store(&campaign{since: time.Now(), message: message})
	l.Poke()
}

// stepCampaign repeats the message, which Dragonboat drops until the first members are applied. It returns when it must be called again.
func (l *Log) stepCampaign(now time.Time) (again time.Duration) {
	c := l.campaign.Load()
	if c == nil {
		return time.Hour
	}
	waited := now.Sub(c.since)
	if l.term > foundingTerm || waited > campaignRTT*l.env.Timing.RTT {
		l.campaign.Store(nil)
		return time.Hour
	}
	l.env.Inject([]pb.Message{c.message})
	return max(time.Millisecond, waited/4)
}

// earlyMessages keeps the request for a vote and the first entries for replicas that are about to start. Dragonboat drops those, and would
// repeat them only after a timeout. To Raft, this is a delay in the network.
type earlyMessages struct {
	mu  sync.Mutex // guards all; taken before the lock of the Registry
	all []earlyMessage
}

type earlyMessage struct {
	pb.Message
	until time.Time
}

const (
	maxEarlyMessages = 256
	maxEarlyBytes    = 4 << 10 // of one message
)

// KeepEarly keeps a copy of those received messages that begin a group whose replica has not started here.
func (r *Registry) KeepEarly(all []pb.Message) {
	for i := range all {
		m := &all[i]
		if m.Term == firstTerm && m.LogTerm == foundingTerm && (m.Type == pb.RequestVote || m.Type == pb.Replicate) {
			r.early.keep(r, m)
		}
	}
}

func (e *earlyMessages) keep(r *Registry, m *pb.Message) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.expireLocked()
	l := r.Hosted(m.ShardID)
	if (l == nil || !l.started()) && len(e.all) < maxEarlyMessages && m.SizeUpperLimit() <= maxEarlyBytes {
		kept := earlyMessage{Message: *m, until: time.Now().Add(r.env.Timing.Election())}
		kept.Entries = slices.Clone(m.Entries) // the replica may get the original too, and takes over its slice
		e.all = append(e.all, kept)
	}
}

func (e *earlyMessages) expireLocked() {
	now := time.Now()
	e.all = slices.DeleteFunc(e.all, func(m earlyMessage) bool { return now.After(m.until) })
}

// take removes and returns the messages for a replica that has started.
func (e *earlyMessages) take(groupID, replicaID uint64) (taken []pb.Message) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.expireLocked()
	e.all = slices.DeleteFunc(e.all, func(m earlyMessage) bool {
		if m.ShardID == groupID && m.To == replicaID {
			taken = append(taken, m.Message)
		}
		return m.ShardID == groupID
	})
	return taken
}
