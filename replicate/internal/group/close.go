package group

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/chans"
)

// stepClose closes the log gracefully once closing is set. It waits for accepted proposals and for Close, and then hands over the
// leadership. It returns true when the log is closed.
func (l *Log) stepClose(term uint64, now time.Time) bool {
	l.mu.Lock()
	closing, staysOpen, pending, cutOff := l.closing, l.staysOpen, len(l.waiting)+len(l.inFlight), l.cutOff
	l.mu.Unlock()
	if !closing {
		return false
	}
	if l.closeBy.IsZero() {
		l.closeBy = now.Add(l.env.Timing.Leaderless())
	}
	hurried := l.mustHurry(now)
	if pending > 0 {
		// A log that is cut off has already waited that long for a leader. A broker closes the metadata group after the other groups, so it
		// would otherwise wait twice.
		if now.Before(l.closeBy) && !cutOff && !hurried {
			return false
		}
		l.giveUpAll()
	}
	if !chans.IsClosed(l.flushed) {
		close(l.flushed)
	}
	if staysOpen || !hurried && l.handoverDelaysClose(term != 0, now) {
		return false
	}
	l.end(bourse.ErrUnknownOutcome, bourse.ErrClosed)
	l.EndTerm() // a step of a move may be waiting for a majority, and Close waits for that step
	return true
}

// giveUpAll fails the proposals of a closing log, and keeps their commands for Unconfirmed.
func (l *Log) giveUpAll() {
	l.replica.Lock()
	defer l.replica.Unlock()
	l.mu.Lock()
	lost, unsent := l.takeInFlightLocked(), l.takeWaitingLocked()
	l.unconfirmed = slices.Concat(lost, unsent)
	l.mu.Unlock()
	l.fail(lost, bourse.ErrUnknownOutcome)
	l.fail(unsent, bourse.ErrClosed)
}

// end fails the proposals that were sent and those that were not, and detaches the machine.
func (l *Log) end(sentErr, unsentErr error) {
	l.client.EndSession()
	l.replica.Lock()
	defer l.replica.Unlock()
	l.server.EndSessions()
	l.mu.Lock()
	l.epoch = 0
	unsent, lost := l.takeWaitingLocked(), l.takeInFlightLocked()
	l.mu.Unlock()
	if l.machineLeads {
		l.machineLeads = false
		l.replica.Machine().Lead(false)
	}
	l.fail(lost, sentErr)
	l.fail(unsent, unsentErr)
	l.replica.DetachLocked()
}

// Flush is the first half of Close: it refuses further proposals, and waits for the accepted ones. The replica goes on voting, applying
// entries and serving proxies.
func (l *Log) Flush() {
	l.mu.Lock()
	l.staysOpen = l.staysOpen || !l.closing // it must not hold up a Close that has begun
	l.closing = true
	l.room.Broadcast()
	l.mu.Unlock()
	l.awaitClose(l.flushed)
}

// AwaitOthers waits while other nodes that are stopping need the replicas of this node. The broker calls it when all logs are flushed.
func (l *Log) AwaitOthers() {
	// Before Share only leaders propose, so the others wait for the logs of this node to close. A draining node votes until it is removed.
	if l.groups.IsShared() && !l.env.Draining() {
		l.env.AwaitOthers(func() bool { return l.groups.hurried.Load() != nil })
	}
}

// Close implements logapi.Log. It waits for the accepted proposals, and briefly for another node to take over the leadership. If the other
// nodes are gone, it returns after a few seconds at most.
func (l *Log) Close() error {
	l.mu.Lock()
	l.staysOpen = false
	l.closing = true
	l.room.Broadcast()
	l.mu.Unlock()
	l.awaitClose(l.ended)
	return l.groups.stopReplica(l)
}

// awaitClose waits until run has closed the channel, or has ended.
func (l *Log) awaitClose(done <-chan struct{}) {
	l.Poke()
	for tick := time.Tick(l.env.Timing.RTT); ; {
		select {
		case <-done:
			return
		case <-l.ended:
			return
		case <-tick:
			if l.replica.IsRestoring() {
				_ = l.env.Host.NodeHost().StopShard(l.groupID) // this aborts the restore, which could take minutes
			}
		}
	}
}

// stopReplica stops the replica of a log that has ended.
func (r *Registry) stopReplica(l *Log) error {
	l.replicaMu.Lock()
	defer l.replicaMu.Unlock()
	r.mu.Lock()
	proxied := r.proxied[l.groupID] == l
	mine := proxied || r.hosted[l.groupID] == l || r.dormant[l.groupID] == l
	r.mu.Unlock()
	if !mine {
		return nil // closed before
	}
	// There is no replica to stop, or the node is draining and its replica must vote until it is removed. After a failure, Dragonboat may
	// never close the replica.
	if proxied || l.session == nil || r.env.Draining() || r.env.Disk.Failure() != nil {
		r.forget(l)
		return nil
	}
	err := r.env.Host.NodeHost().StopShard(l.groupID)
	if err != nil && !errors.Is(err, dragonboat.ErrShardNotFound) && !errors.Is(err, dragonboat.ErrClosed) {
		return fmt.Errorf("replicate: close Raft group %d: %w", l.groupID, err)
	}
	l.awaitClosed()
	if chans.IsClosed(l.replica.Closed()) {
		l.replica.Bodies().Close() // a replica that had stopped by itself has left them open
	}
	r.forget(l)
	return nil
}

// awaitClosed waits until Dragonboat has closed the replica. It gives up after ten seconds, since by then the replica
// must be stuck in a snapshot. A later Open waits for it again.
func (l *Log) awaitClosed() {
	select {
	case <-l.replica.Closed():
	case <-time.After(10 * time.Second):
	}
}

// Close closes all logs at the same time. The stopper must have been stopped, so that no log is opened any more.
func (r *Registry) Close() error {
	logs := r.allOpen()
	errs := make([]error, len(logs))
	var wg sync.WaitGroup
	for i, l := range logs {
		wg.Go(func() { errs[i] = l.Close() }) // ends with the log; waited for below
	}
	wg.Wait()
	return errors.Join(errs...)
}
