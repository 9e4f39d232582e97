package group

import (
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
)

// leads returns the term in which this node leads the group now, or 0 if it does not lead. Dragonboat reports the leader in two ways, by
// GetLeaderID and by a listener, and sure is false while the listener is ahead. The listener may also report on a previous replica, so its
// report is only a hint.
func (l *Log) leads() (term uint64, sure bool) {
	leader, term, known, err := l.env.Host.LeaderOf(l.groupID)
	l.hasLeader = err == nil && known
	l.term = term
	l.leaderless = err == nil && !known
	l.mu.Lock()
	h := l.hint
	l.mu.Unlock()
	sure = err != nil || h.term < term || h.term == term && h.leader == leader
	if err != nil || !known || leader != l.env.NodeID {
		return 0, sure
	}
	return term, sure
}

// updateCutOff sets cutOff. A replica that hears from no leader campaigns itself. So if it knows no leader for the time of ten elections,
// it cannot reach a majority. The other members may still have a majority without this node.
func (l *Log) updateCutOff(now time.Time) {
	switch {
	case l.hasLeader || !l.leaderless && !l.Proxied():
		l.leaderlessSince = time.Time{}
	case l.leaderlessSince.IsZero():
		l.leaderlessSince = now
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cutOff = !l.leaderlessSince.IsZero() && now.Sub(l.leaderlessSince) > l.env.Timing.Leaderless()
}

// lead follows changes of the leadership. It steps down, opens an epoch, or starts to accept proposals.
func (l *Log) lead(term uint64, now time.Time) {
	l.mu.Lock()
	epoch, own, closing := l.epoch, l.ownEpoch, l.closing
	fresh := l.askedEpoch != term
	l.mu.Unlock()
	if epoch != 0 && epoch != term {
		l.replica.Lock()
		l.stepDown()
		l.replica.Unlock()
	}
	switch {
	case term == 0 || epoch == term:
	case own == term:
		if !closing {
			l.accept(term)
		}
	case fresh || l.opening == nil && !now.Before(l.openAt):
		l.mu.Lock()
		l.askedEpoch = term
		l.mu.Unlock()
		rs, err := l.env.Host.Propose(l.session, raftentry.OpenEpoch(term), l.env.Timing.Request())
		l.opening = rs
		if err != nil {
			l.openAt = now.Add(l.env.Timing.RTT)
			l.opening = nil
		}
	}
}

// accept tells the machine that it leads and starts to accept proposals, unless the epoch is over by now. It holds the lock of the replica,
// so the machine learns that it leads before it gets a command of the epoch. Machine.Lead may call Propose.
func (l *Log) accept(epoch uint64) {
	l.replica.Lock()
	defer l.replica.Unlock()
	l.mu.Lock()
	ok := l.ownEpoch == epoch && l.replica.EpochLocked() == epoch && !l.closing && (l.stream != 0 || len(l.inFlight) == 0)
	if ok {
		l.epoch = epoch
		l.smoothUntil = l.handover.SmoothUntil(epoch)
	}
	if ok && l.stream == 0 {
		l.seq = 0
		l.attempt = 0
		l.gapSeen = false
		l.resendAt = time.Time{}
	}
	l.mu.Unlock()
	if ok && !l.machineLeads {
		l.machineLeads = true
		l.replica.Machine().Lead(true)
	}
}

// stepDown stops accepting proposals. Batches that were not sent are certainly not in the log, and fail. Batches in flight wait for the
// next epoch or for expire. If the log proposes through a stream, no batch is affected. The caller holds the lock of the replica.
func (l *Log) stepDown() {
	l.mu.Lock()
	l.epoch = 0
	var unsent []*batch
	if l.stream == 0 && !l.groups.IsShared() {
		unsent = l.takeWaitingLocked()
	}
	l.mu.Unlock()
	if l.machineLeads {
		l.machineLeads = false
		l.replica.Machine().Lead(false)
	}
	l.fail(unsent, bourse.ErrNotLeader)
}

// Opened implements fsm.Observer.
func (l *Log) Opened(epoch uint64) {
	l.mu.Lock()
	l.termScope.end()
	if epoch == l.askedEpoch {
		l.ownEpoch = epoch
	}
	over := l.epoch != 0 && l.epoch < epoch
	var lost []*batch
	if len(l.inFlight) > 0 && l.inFlight[0].epoch < epoch { // never true for a stream, whose number is above all epochs
		lost = l.takeInFlightLocked()
	}
	l.mu.Unlock()
	l.fail(lost, bourse.ErrNotLeader)
	if over {
		l.stepDown()
	}
	l.Poke()
}

// expire gives up the batches in flight if their epoch is over and no later epoch is applied in time. That happens when this node is cut
// off from the others.
func (l *Log) expire(now time.Time) {
	l.mu.Lock()
	stranded := l.stream == 0 && l.epoch == 0 && len(l.inFlight) > 0
	l.mu.Unlock()
	switch {
	case !stranded:
		l.strandedSince = time.Time{}
	case l.strandedSince.IsZero():
		l.strandedSince = now
	case now.Sub(l.strandedSince) > l.env.Timing.Leaderless():
		l.giveUp()
	}
}
