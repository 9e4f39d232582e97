//go:build linux

package faults

// The faults of disks, and the memory limit.

import (
	"slices"
	"time"

	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
	"github.com/boursemq/bourse/replicate/test/internal/faults/world"
)

func (r *run) slowDisk() {
	m := r.anyBroker()
	r.sayf("freeze the disk of %v", m)
	w, _ := r.world.(*world.Namespaces)
	defer r.hinder(m)()
	r.thaw = w.Freeze(m.volume)
	r.last(r.drawDuration())
	r.thaw()
	r.thaw = nil
}

// messagesPerSegment gives the size of the messages that fill a disk.
const messagesPerSegment = 16

// storeSegments publishes so many segments' worth of messages to the backlog, or until the disks are full.
func (r *run) storeSegments(m *member, segments int) (stored int, full bool) {
	reply := r.call(m, app.Order{Verb: app.Fill, Count: segments * messagesPerSegment, Bytes: r.world.SegmentBytes() / messagesPerSegment})
	r.sayf("%v has stored %d large messages: %s", m, reply.Count, reply.Err)
	return reply.Count / messagesPerSegment, reply.DiskFull
}

func (r *run) drainBacklog() {
	r.setMode(func(m *app.Mode) { m.Drain = true })
	r.awaitCount(r.brokers()[0], app.Backlog, 0)
	r.setMode(func(m *app.Mode) { m.Drain = false })
}

// takeSpace is another program that takes all free space of some volumes. It goes on taking until a condition holds, since a node that
// deletes old segments would be right to say that its disk is not full.
func (r *run) takeSpace(members []*member, what string, ok func() bool) {
	r.sayf("fill the disks of %v", members)
	r.current.victims = members
	r.until(what, settleLimit, func() bool {
		for _, m := range members {
			m.volume.Fill(0)
		}
		return ok()
	})
}

func (r *run) releaseSpace() {
	r.sayf("release the disks")
	for _, m := range r.brokers() {
		m.volume.Release()
	}
}

// fillOneDisk must not stop the other nodes, even when the log of the full one has no room left.
func (r *run) fillOneDisk() {
	r.withoutChurn(func() {
		m := r.anyBroker()
		other := pick(r, without(r.brokers(), m)...)
		r.takeSpace([]*member{m}, "another node names the full disk", func() bool { return names(r.status(other), "disk_full") })
		defer r.hinder(m)() // The next segments make it degraded, and it then cannot settle its deliveries.
		const beyondPrepared = 3
		if stored, _ := r.storeSegments(other, beyondPrepared); stored < beyondPrepared {
			r.failf("one full disk has stopped the other nodes after %d segments", stored)
		}
		r.disturb()
		r.last(r.drawDuration())
		r.releaseSpace()
	})
	r.drainBacklog()
}

// hinderNodes is for faults that fill all disks. They never fill at once, so a majority with room can degrade the fullest node.
func (r *run) hinderNodes() (release func()) {
	return r.hinder(filter(r.brokers(), func(m *member) bool { return m.args.Role == app.Node })...)
}

func (r *run) fillAllDisks() {
	defer r.hinderNodes()()
	r.takeSpace(r.brokers(), "a publish gets ErrDiskFull", func() bool {
		_, full := r.storeSegments(r.anyMember(), 1)
		return full
	})
	r.disturb()
	r.last(r.drawDuration())
	r.releaseSpace()
	r.drainBacklog()
}

// fillDisksWithBacklog fills the disks with messages. Only consuming these makes room again.
func (r *run) fillDisksWithBacklog() {
	const room = 3 * app.ReservedSegments
	r.withoutChurn(func() {
		defer r.hinderNodes()()
		for _, m := range r.brokers() {
			m.volume.Fill(room * int64(r.world.SegmentBytes()))
		}
		stored, full := r.storeSegments(r.anyMember(), 10*room)
		// The reserve must be left for the acks. After earlier faults, their garbage makes room too.
		overshot := stored >= room && len(r.outcome.Faults) == 0
		// The watermark leaves room for a checkpoint as large as the last, which may have held a stuck batch.
		wasted := stored < room/4 && r.outcome.Faults["stuck batch"] == 0
		if !full || wasted || overshot {
			r.failf("with room for %d segments, %d were stored; ErrDiskFull: %v", room, stored, full)
		}
		r.disturb()
		r.last(r.draw(lease))
		r.drainBacklog()
		r.awaitService(r.members, time.Now())
		r.releaseSpace()
	})
}

// fillMemory stores a backlog until the memory limit blocks the publishers. Its consumers must then be able to free the memory.
func (r *run) fillMemory() {
	r.withoutChurn(func() {
		r.current.stats = r.survey(r.brokers()[0])
		m := r.brokers()[0]
		hosts := r.nodes(r.queueStats(app.Backlog).Nodes...)
		if len(hosts) > 0 {
			m = pick(r, hosts...)
		} else if r.setUp.role == app.Shared {
			m = r.owner()
		}
		r.strike(m)
		reply := r.call(m, app.Order{Verb: app.Fill, Count: 50_000, Bytes: 16})
		r.sayf("%v has stored %d small messages: %s", m, reply.Count, reply.Err)
		isFull := func(host *member) bool { return r.survey(host).Memory.Full }
		if !isFull(m) && !slices.ContainsFunc(hosts, isFull) { // The first host that is full blocks the publishers of all.
			r.missf("%d messages have filled the memory of neither %v nor another host: %s", reply.Count, m, reply.Err)
		}
		if r.has(clients | flows) {
			r.succeed(r.anyClient(), app.Order{Verb: app.BlockStarts})
		}
		r.disturb()
		r.last(r.drawDuration())
		for _, m := range r.brokers() {
			r.survey(m)
		}
		r.drainBacklog()
	})
}

func (r *run) owner() *member {
	return filter(r.members, func(m *member) bool { return r.observer.owns(m.process) })[0]
}

func (r *run) compact() {
	m := r.strike(r.anyBroker())
	undisturbed := r.current.trouble == noTrouble
	reply := r.send(m, app.Order{Verb: app.Compact})
	p := m.process
	r.disturb()
	r.until("Compact returns", settleLimit, func() bool { return len(reply) > 0 || m.process != p })
	if len(reply) > 0 && undisturbed {
		if err := (<-reply).Err; err != "" {
			r.failf("Compact has failed: %s", err)
		}
	}
}
