package health

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse/internal/diskhealth"
	"github.com/boursemq/bourse/replicate/internal/group"
)

// # Catching up
//
// A replica cannot tell from its own log that it is behind. So the node sends a read index request. If that succeeds, the group has a
// majority, and the replica has applied all that was committed before. Each request makes the leader resend entries to lagging followers
// (see flowcontrol.Throttle), so a node sends one only where it has a reason to doubt:
//
//   - the group is new here, its leader has changed, or many of its entries wait to be applied;
//   - for all groups: the node has lost its majority, was paused, or has stored less than another member had a round ago.
//
// A node counts as caught up while its last complete round is recent. So an election or a new group does not make its readiness flap.

// progress is how far this node has caught up. Its methods may be called concurrently.
type progress struct {
	mu       sync.Mutex // guards below; leaf
	complete time.Time  // the end of the last round in which all groups had caught up; zero after a start or invalidate
	why      string     // why the last round was not complete
	stored   uint64     // the sum of the last indexes of all groups
	lag      uint64
}

// caughtUp reports whether a complete round has ended within the given time, and otherwise why not.
func (p *progress) caughtUp(now time.Time, within time.Duration) (ok bool, why string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.complete.IsZero() && now.Sub(p.complete) < within, p.why
}

func (p *progress) storedAndLag() (stored, lag uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.stored, p.lag
}

// invalidate forgets the last complete round. It is called when this node reaches no majority, and so may miss entries.
func (p *progress) invalidate() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.complete = time.Time{}
}

// endRound records the result of a round. why is empty if the round was complete.
func (p *progress) endRound(now time.Time, why string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.why = why
	if why == "" {
		p.complete = now
	}
}

// caughtUpFor is how long a complete round counts. It is longer than an election and a read that times out in it.
func (h *Monitor) caughtUpFor() time.Duration { return 3 * h.readTimeout() }

// slowDiskFactor is how many times longer a read may take on a slow disk. A read waits for several fsyncs, also those of other groups.
const slowDiskFactor = 8

// readTimeout is how long a round waits for a read. A slow disk is only to move leaderships, and must not cost its node the readiness.
func (h *Monitor) readTimeout() time.Duration {
	if h.env.Disk.Status().State == diskhealth.Slow {
		return slowDiskFactor * h.env.Timing.Request()
	}
	return h.env.Timing.Request()
}

// readsAtOnce limits the groups that a round asks at the same time.
const readsAtOnce = 16

// catchUpCheck is the state of watchProgress.
type catchUpCheck struct {
	h        *Monitor
	verified map[Group]uint64 // Group.LeaderChanges before the last read index that succeeded
	target   uint64           // the most that another member had stored in the last round
}

// watchProgress runs rounds until the node stops. ctx cancels their reads.
func (h *Monitor) watchProgress(ctx context.Context) {
	c, p := catchUpCheck{h: h}, &h.progress
	for was := false; ; {
		if is, _ := p.caughtUp(time.Now(), h.caughtUpFor()); was && !is {
			c.verified = nil
			was = false
		}
		why, pause := c.round(ctx), h.env.Timing.Election()
		p.endRound(time.Now(), why)
		if why != "" {
			pause = 2 * h.env.Timing.RTT
		} else if !was {
			was = true
			h.env.Announce()
		}
		if !h.env.Stopper.Sleep(pause) {
			return
		}
	}
}

// round returns why this node has not caught up, or "" if it has.
func (c *catchUpCheck) round(ctx context.Context) (why string) {
	if !c.h.env.Running() || !c.h.env.Identity.Votes() {
		return "it does not take part in the cluster yet"
	}
	// Neither a replica that is being filled nor a group without a majority keeps the node from serving the other queues.
	logs := slices.DeleteFunc(c.h.env.Groups(), func(l Group) bool { return l.Proxied() || c.h.env.Cluster.Stalled(l.ID()) })
	c.measure(logs)
	if len(logs) == 0 || logs[0].ID() != 1 {
		return "no broker has opened it yet"
	}
	if c.verify(ctx, logs[:1]) > 0 { // first, since it says which other groups there are
		return "it is behind in the metadata group"
	}
	if missing := c.h.unopened(logs[0]); missing > 0 {
		return fmt.Sprintf("it has not opened %d of its Raft groups yet", missing)
	}
	if left := c.verify(ctx, logs[1:]); left > 0 {
		return fmt.Sprintf("it is behind in %d of %d Raft groups", left, len(logs))
	}
	return ""
}

// measure updates the node's stored entries and lag, and removes the groups that are in doubt from verified.
func (c *catchUpCheck) measure(logs []Group) {
	var stored, lag uint64
	verified := make(map[Group]uint64, len(logs))
	for _, l := range logs {
		before, last := l.StoredRange()
		unapplied := last - min(last, max(before, l.AppliedIndex()))
		if c.h.env.Cluster.Placed() && l.ID() != 1 { // the members store different groups, so each is compared with its leader
			unapplied += c.h.env.Cluster.LedGroup(l.ID()).Index - min(c.h.env.Cluster.LedGroup(l.ID()).Index, last)
			last = 0
		}
		stored = stored + last
		lag = lag + unapplied
		if at, ok := c.verified[l]; ok && at == l.LeaderChanges() && unapplied <= group.MaxLag && !l.IsRestoring() {
			verified[l] = at
		}
	}
	if stored < c.target {
		lag += c.target - stored
		clear(verified)
	}
	c.verified = verified
	c.target = 0
	for _, id := range c.h.env.Cluster.Others() {
		if v := c.h.env.Peers.View(id); v.Exchanges() && v.Hello != nil {
			c.target = max(c.target, v.Hello.Progress.Stored)
		}
	}
	p := &c.h.progress
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stored = stored
	p.lag = lag
}

// unopened counts the groups that the metadata group has, and that have no log here.
func (h *Monitor) unopened(first Group) (missing int) {
	for _, groupID := range first.Machine().Shards() {
		if !h.env.IsOpen(groupID) {
			missing++
		}
	}
	return missing
}

// verify sends a read index request for each group that is in doubt, and returns how many groups remain in doubt. It stops early if a
// request fails.
func (c *catchUpCheck) verify(ctx context.Context, logs []Group) (left int) {
	doubted := slices.DeleteFunc(slices.Clone(logs), func(l Group) bool {
		_, verified := c.verified[l]
		return verified
	})
	for len(doubted) > 0 && left == 0 {
		some := doubted[:min(len(doubted), readsAtOnce)]
		doubted = doubted[len(some):]
		changes, read := make([]uint64, len(some)), make([]bool, len(some))
		var reads sync.WaitGroup
		for i, l := range some {
			changes[i] = l.LeaderChanges()
			reads.Go(func() { read[i] = l.VerifyCaughtUp(ctx, c.h.readTimeout()) }) // ends by its timeout; waited for below
		}
		reads.Wait()
		for i, l := range some {
			if read[i] {
				c.verified[l] = changes[i]
			} else {
				left++
			}
		}
	}
	return left + len(doubted)
}
