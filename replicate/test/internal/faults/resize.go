//go:build linux

package faults

// Nodes join, leave and are removed. Each of these faults ends with as many nodes as it began with.

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

// join starts a new node in a zone. Its broker opens late, so that a promotion which does not wait for it is seen.
func (r *run) join(zone string) *member {
	m := r.addMember(app.Node)
	m.args.Config = r.brokers()[0].args.Config
	m.args.Config.Listen = raftAddress(m.args.IP.String())
	m.args.Config.Zone = zone
	r.publishNames()
	m.args.Late = r.draw(1500 * time.Millisecond)
	r.start(m)
	m.args.Late = 0
	return m
}

// dismiss has nodes removed, by themselves or else through a member, and waits until they are gone. Nodes without a slot inherit theirs.
func (r *run) dismiss(themselves bool, nodes ...*member) {
	r.sayf("dismiss %v, by themselves: %v", nodes, themselves)
	ids := map[*member]uint64{}
	for _, m := range nodes {
		if m.down {
			ids[m] = r.current.statuses[m].Node
		} else {
			ids[m] = r.status(m).Node
		}
	}
	r.current.victims = nodes
	r.members = without(r.members, nodes...)
	r.leaving = nodes
	r.note(history.Stops, nodes...)
	for _, m := range nodes {
		m.args.Config.NoRejoin = true // a node that is restarted after its removal would otherwise join again
	}
	staying := r.brokers()[0]
	var asked time.Time
	ask := func() { // again and again, since a kill may undo an order, and since it is refused while it is not safe
		asked = time.Now()
		for m, id := range ids {
			if themselves {
				r.send(m, app.Order{Verb: app.Leave, Timeout: r.limit(settleLimit)})
			} else {
				r.send(staying, app.Order{Verb: app.Remove, Node: id, Timeout: r.limit(lease)})
			}
		}
	}
	ask()
	r.disturb()
	r.until("the nodes are removed", settleLimit, func() bool {
		if time.Since(asked) > 2*time.Second {
			ask()
		}
		status := r.status(staying)
		return status.Ready && !slices.ContainsFunc(nodes, func(m *member) bool {
			return !m.down || slices.ContainsFunc(status.Cluster.Members, func(s engine.MemberStats) bool { return s.Node == ids[m] })
		})
	})
	for _, m := range nodes {
		if r.oneIn(2) { // it comes back, and must end by itself
			r.start(m)
			r.until(fmt.Sprint(m, " says that it was removed"), settleLimit, func() bool { return m.down })
		}
		m.args.Config.NoRejoin = false
		r.empty(m)
		r.passOnSlot(m)
	}
	r.leaving = nil
	r.publishNames()
}

// passOnSlot gives the slot and the server name of a node that has left to a node that has no slot.
func (r *run) passOnSlot(gone *member) {
	if gone.slot == app.NoSlot {
		return
	}
	heir := filter(r.brokers(), func(m *member) bool { return m.slot == app.NoSlot })[0]
	heir.slot = gone.slot
	heir.serverName = gone.serverName
	r.burst(heir)
}

func (r *run) replaceByLeaving() {
	old := r.anyBroker()
	r.join(old.args.Config.Zone)
	r.dismiss(true, old)
}

func (r *run) replaceByEviction() {
	old := r.anyBroker()
	r.join(old.args.Config.Zone)
	r.dismiss(false, old)
}

func (r *run) replaceDead() {
	var dead *member
	r.destroy(func() []*member { return []*member{r.anyBroker()} }, func(victims []*member) {
		dead = victims[0]
		r.kill(dead)
	})
	if dead != nil {
		r.join(dead.args.Config.Zone)
		r.dismiss(false, dead)
	}
}

// growAndShrink adds two nodes and two voters, and then lets two nodes leave together.
func (r *run) growAndShrink() {
	usual := r.voters
	for range 2 {
		r.join(pick(r, r.brokers()...).args.Config.Zone)
	}
	r.setVoters(usual + 2)
	if r.oneIn(2) {
		r.disturb()
	}
	r.awaitSettled()
	r.setVoters(usual)
	r.dismiss(true, r.some(2, r.brokers())...)
}

// setVoters sets the number of voters, and repeats that until it is confirmed.
func (r *run) setVoters(voters int) {
	r.voters = voters
	r.until("the number of voters is set", settleLimit, func() bool {
		return r.call(r.brokers()[0], app.Order{Verb: app.SetVoters, Count: voters}).Err == ""
	})
}

// demoteVoters lets all voters but one become spares, and then promotes them again.
func (r *run) demoteVoters() {
	usual := r.voters
	defer r.hinder(r.brokers()...)() // the only voter bears no fault
	r.setVoters(1)
	r.disturb()
	r.awaitSettled()
	r.setVoters(usual)
}

// cancelRemoval starts to remove a node, and cancels that. The removal may be final by then, so a successor joins first, and whichever of
// the two is not needed leaves in the end.
func (r *run) cancelRemoval() {
	old := r.anyBroker()
	successor := r.join(old.args.Config.Zone)
	r.awaitSettled()
	id := r.status(old).Node
	r.members = without(r.members, old)
	r.leaving = []*member{old}
	r.note(history.Stops, old)
	r.until("the removal is accepted", settleLimit, func() bool {
		return r.call(successor, app.Order{Verb: app.Remove, Node: id}).Err == ""
	})
	r.wait(r.draw(time.Second >> r.random.IntN(10)))
	final := false
	r.until("the cancellation is answered", settleLimit, func() bool {
		reply := r.call(successor, app.Order{Verb: app.CancelRemoval, Node: id})
		final = strings.Contains(reply.Err, "can no longer be cancelled")
		return final || reply.Err == ""
	})
	r.sayf("the removal of %v was final: %v", old, final)
	r.until("the removed node has ended", settleLimit, func() bool { return !final || old.down })
	r.members = append(r.members, old)
	r.leaving = nil
	if final {
		r.dismiss(false, old)
		return
	}
	r.disturb()
	r.awaitSettled()
	if r.status(old).Node != id {
		r.failf("%v was removed, although that was cancelled", old)
	}
	r.dismiss(true, successor)
}
