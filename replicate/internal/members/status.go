package members

import (
	"maps"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/safety"
)

// Statuses returns the status of all members.
func (c *Coordinator) Statuses() membership.Statuses {
	now, seen := time.Now(), membership.Statuses{}
	all := c.env.Health.Census(now)
	defer c.countHolds(seen)
	defer c.findRelays(seen)
	c.mu.Lock()
	defer c.mu.Unlock()
	counts := all.HasMajority()
	// Downtime counts only while a majority is up, so that after an outage the slowest machine gets the full time to return.
	if !counts {
		clear(c.downSince)
	}
	for _, m := range all.All() {
		lost := all.IsLost(m)
		s := membership.Status{
			Up: m.Votes && !lost, CaughtUp: m.State == engine.MemberUp, Drained: m.Drained, Address: m.AnnouncedAddress, Expect: m.Expect,
			Zone: m.Zone, Naming: m.Naming, Reached: all.IsReached(m.Node),
			Stopping: m.State == engine.MemberLeaving, Shutdown: m.Shutdown, Demotable: m.Demotable, Version: m.TableVersion,
		}
		if since, up := c.upSince[m.Node]; !s.CaughtUp {
			delete(c.upSince, m.Node)
		} else if up {
			s.UpFor = now.Sub(since)
		} else {
			c.upSince[m.Node] = now
		}
		if !lost {
			delete(c.downSince, m.Node)
		} else if since, down := c.downSince[m.Node]; down {
			s.DownFor = now.Sub(since)
		} else if counts {
			c.downSince[m.Node] = now
		}
		seen[m.Node] = s
	}
	former := func(node uint64, _ time.Time) bool { _, member := seen[node]; return !member }
	maps.DeleteFunc(c.downSince, former)
	maps.DeleteFunc(c.upSince, former)
	return seen
}

// findRelays sets Status.Relays.
func (c *Coordinator) findRelays(seen membership.Statuses) {
	links := safety.Links(c.env.Peers.AllLinks(c.env.NodeID, c.env.Cluster.PeerIDs()))
	if !links.AnyBroken() {
		return
	}
	stays := func(node uint64) bool { return seen[node].Up && !seen[node].Stopping }
	names := c.env.Cluster.Names()
	for node, s := range seen {
		s.Relays = links.WhyNeeded(node, stays, names)
		seen[node] = s
	}
}

// countHolds sets Status.Holds for the members that could be removed. It does nothing while there is no such member, because counting reads
// all queues.
func (c *Coordinator) countHolds(seen membership.Statuses) {
	table := c.env.Cluster.Table()
	removable := func(m membership.Member) bool { return m.Leaving || !seen[m.Node].Up }
	if !c.env.Cluster.Placed() || !slices.ContainsFunc(table.Members, removable) {
		return
	}
	current := c.env.Cluster.Layout()
	for node, holds := range current.Holds(table, c.env.Groups.Needs(), func(node uint64) bool { return seen[node].Up }) {
		if s, ok := seen[node]; ok {
			s.Holds = holds
			s.Holding.MovesPaused = current.Paused
			if m, _ := table.Member(node); m.Leaving {
				s.Holding = c.describeHolds(table, node, seen)
			}
			seen[node] = s
		}
	}
}
