package replicate

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/boursemq/bourse/engine"
)

// # Catching up
//
// A replica cannot tell from its own log that it is behind. So a node asks: a read index that succeeds shows that the group has a majority,
// and that this replica has applied all that was committed before. That also works with members of earlier releases. Each read makes the
// leader send to followers that are behind, see catchUps, so a node asks only where it has a reason to doubt:
//
//   - the group is new here, its leader has changed, or many of its entries wait to be applied;
//   - for all groups: the node has lost its majority, was paused, or has stored less than another member had a round ago.
//
// A node has caught up while its last complete round is recent. So an election or a new group does not make it flap.

// progress is how far this node has caught up. Its methods may be called concurrently.
type progress struct {
	mu       sync.Mutex // guards below; leaf
	complete time.Time  // the end of the last round in which all groups had caught up; zero: none since the start or since lose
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

func (p *progress) figures() (stored, lag uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.stored, p.lag
}

// lose is called when this node reaches no majority, and so may miss entries.
func (p *progress) lose() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.complete = time.Time{}
}

// ended notes the result of a round. why is empty if it was complete.
func (p *progress) ended(now time.Time, why string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.why = why
	if why == "" {
		p.complete = now
	}
}

// caughtUpFor is how long a complete round counts. It is longer than an election and a read that times out in it.
func (n *Node) caughtUpFor() time.Duration { return 3 * n.timeout() }

// readsAtOnce limits the groups that a round asks at the same time.
const readsAtOnce = 16

// catchUpCheck is the state of watchProgress.
type catchUpCheck struct {
	n        *Node
	verified map[*shardLog]uint64 // shardLog.changes before the last read that succeeded
	target   uint64               // the most that another member had stored in the last round
}

// watchProgress runs rounds until ctx ends.
func (n *Node) watchProgress(ctx context.Context) {
	c, p := catchUpCheck{n: n}, &n.health.progress
	for was := false; ; {
		if is, _ := p.caughtUp(time.Now(), n.caughtUpFor()); was && !is {
			c.verified = nil
			was = false
		}
		why, pause := c.round(ctx), n.cfg.election()
		p.ended(time.Now(), why)
		if why != "" {
			pause = 2 * n.cfg.RTT
		} else if !was {
			was = true
			n.transport.greetNow()
		}
		if !n.waits(pause) {
			return
		}
	}
}

// round returns why this node has not caught up, or "" if it has.
func (c *catchUpCheck) round(ctx context.Context) (why string) {
	n := c.n
	if !n.running() || !n.transport.votes() {
		return "it does not take part in the cluster yet"
	}
	// Neither a replica that is being filled nor a group without a majority keeps the node from serving the other queues.
	logs := slices.DeleteFunc(n.openLogs(), func(l *shardLog) bool { return l.guest.on.Load() || n.stalled(l.shard) })
	c.measure(logs)
	if len(logs) == 0 || logs[0].shard != 1 {
		return "no broker has opened it yet"
	}
	if c.verify(ctx, logs[:1]) > 0 { // first, since it says which other groups there are
		return "it is behind in the metadata group"
	}
	if missing := n.unopened(logs[0]); missing > 0 {
		return fmt.Sprintf("it has not opened %d of its Raft groups yet", missing)
	}
	if left := c.verify(ctx, logs[1:]); left > 0 {
		return fmt.Sprintf("it is behind in %d of %d Raft groups", left, len(logs))
	}
	return ""
}

// measure updates the figures, and forgets the reads that are in doubt.
func (c *catchUpCheck) measure(logs []*shardLog) {
	n := c.n
	var stored, lag uint64
	verified := make(map[*shardLog]uint64, len(logs))
	for _, l := range logs {
		before, last := n.storedAt(l.shard)
		unapplied := last - min(last, max(before, l.replica.index.Load()))
		if n.placed() && l.shard != 1 { // the members store different groups, so each is compared with its leader
			unapplied += n.ledGroup(l.shard).Index - min(n.ledGroup(l.shard).Index, last)
			last = 0
		}
		stored = stored + last
		lag = lag + unapplied
		if at, ok := c.verified[l]; ok && at == l.changes.Load() && unapplied <= mostLag && !l.replica.restoring.Load() {
			verified[l] = at
		}
	}
	if stored < c.target {
		lag += c.target - stored
		clear(verified)
	}
	c.verified = verified
	c.target = 0
	for _, id := range n.others() {
		if v := n.transport.peers.view(id); v.exchanges() && v.hello != nil {
			c.target = max(c.target, v.hello.Progress.Stored)
		}
	}
	p := &n.health.progress
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stored = stored
	p.lag = lag
}

// unopened counts the groups that the metadata group has, and that have no log here.
func (n *Node) unopened(first *shardLog) (missing int) {
	catalogue, ok := first.replica.machine.(engine.Catalogue)
	if !ok {
		return 0
	}
	for _, shard := range catalogue.Shards() {
		if n.anyLog(shard) == nil {
			missing++
		}
	}
	return missing
}

// verify asks the groups that are in doubt, and returns how many still are. It stops early if one does not answer.
func (c *catchUpCheck) verify(ctx context.Context, logs []*shardLog) (left int) {
	doubted := slices.DeleteFunc(slices.Clone(logs), func(l *shardLog) bool {
		_, verified := c.verified[l]
		return verified
	})
	for len(doubted) > 0 && left == 0 {
		some := doubted[:min(len(doubted), readsAtOnce)]
		doubted = doubted[len(some):]
		changes, read := make([]uint64, len(some)), make([]bool, len(some))
		var reads sync.WaitGroup
		for i, l := range some {
			changes[i] = l.changes.Load()
			reads.Go(func() { read[i] = c.n.reads(ctx, l) }) // ends by its timeout; waited for below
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

// reads reports whether the replica soon has applied all that is committed now.
func (n *Node) reads(ctx context.Context, l *shardLog) bool {
	if leader, _, known, _ := n.leaderOf(l.shard); !known || leader == 0 || l.replica.restoring.Load() {
		return false
	}
	limit := n.timeout()
	if l.guest.on.Load() { // a new replica loses a read that it begins while it replays the changes of its group
		limit /= 8
	}
	for ; limit <= n.timeout() && ctx.Err() == nil; limit *= 2 {
		try, cancel := context.WithTimeout(ctx, limit)
		_, err := n.host.SyncRead(try, l.shard, nil)
		cancel()
		if err == nil {
			return true
		}
	}
	return false
}
