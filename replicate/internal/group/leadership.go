package group

import (
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
)

// leads returns the term in which this node leads the group now, or 0 if it does not. Dragonboat reports the leader in
// two ways, and sure says whether these agree. The listener may be earlier, or may report about a previous replica, so
// it is only a hint.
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

// noteAlone sets cutOff. A replica that hears from no leader stands for election itself. So if it knows no leader for the time of ten
// elections, it reaches no majority. The other members may reach one without it.
func (l *Log) noteAlone(now time.Time) {
	switch {
	case l.hasLeader || !l.leaderless && !l.Proxied():
		l.alone = time.Time{}
	case l.alone.IsZero():
		l.alone = now
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cutOff = !l.alone.IsZero() && now.Sub(l.alone) > l.env.Timing.Leaderless()
}

// lead follows changes of the leadership. It steps down, opens an epoch, or starts to accept proposals.
func (l *Log) lead(term uint64, now time.Time) {
	l.mu.Lock()
	epoch, own, closing := l.epoch, l.own, l.closing
	fresh := l.asked != term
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
		l.asked = term
		l.mu.Unlock()
		rs, err := l.env.Host.Propose(l.session, raftentry.OpenEpoch(term), l.env.Timing.Request())
		l.opening = rs
		if err != nil {
			l.openAt = now.Add(l.env.Timing.RTT)
			l.opening = nil
		}
	}
}

// accept tells the machine that it leads, and starts to accept proposals, unless the epoch is over by now. It holds
// fsm.Replica.mu, so that Apply waits: the machine leads before it gets a command of the epoch. Lead may propose.
func (l *Log) accept(epoch uint64) {
	l.replica.Lock()
	defer l.replica.Unlock()
	l.mu.Lock()
	ok := l.own == epoch && l.replica.EpochLocked() == epoch && !l.closing && (l.stream != 0 || len(l.flight) == 0)
	if ok {
		l.epoch = epoch
	}
	if ok && l.stream == 0 {
		l.seq = 0
		l.attempt = 0
		l.missing = false
		l.resendAt = time.Time{}
	}
	l.mu.Unlock()
	if ok && !l.led {
		l.led = true
		l.replica.Machine().Lead(true)
	}
}

// stepDown stops accepting proposals. Batches that were not sent are certainly not in the log, and fail. Batches in
// flight wait for the next epoch or for expire. Where all nodes propose, nothing happens to them. The caller holds
// fsm.Replica.mu.
func (l *Log) stepDown() {
	l.mu.Lock()
	l.epoch = 0
	var unsent []*batch
	if l.stream == 0 && !l.groups.IsShared() {
		unsent = l.takeWaitingLocked()
	}
	l.mu.Unlock()
	if l.led {
		l.led = false
		l.replica.Machine().Lead(false)
	}
	l.fail(unsent, bourse.ErrNotLeader)
}

// Opened implements observer.
func (l *Log) Opened(epoch uint64) {
	l.mu.Lock()
	l.termScope.end()
	if epoch == l.asked {
		l.own = epoch
	}
	over := l.epoch != 0 && l.epoch < epoch
	var lost []*batch
	if len(l.flight) > 0 && l.flight[0].epoch < epoch { // never so for a stream
		lost = l.takeFlightLocked()
	}
	l.mu.Unlock()
	l.fail(lost, bourse.ErrNotLeader)
	if over {
		l.stepDown()
	}
	l.Poke()
}

// expire gives up batches in flight whose epoch is over, if this node does not learn of a later epoch in time. Then it
// is cut off from the others.
func (l *Log) expire(now time.Time) {
	l.mu.Lock()
	orphans := l.stream == 0 && l.epoch == 0 && len(l.flight) > 0
	l.mu.Unlock()
	switch {
	case !orphans:
		l.orphaned = time.Time{}
	case l.orphaned.IsZero():
		l.orphaned = now
	case now.Sub(l.orphaned) > l.env.Timing.Leaderless():
		l.giveUp()
	}
}
