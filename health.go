package bourse

import (
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/chans"
)

// Health holds the results of the liveness, readiness and safe-to-stop probes. Package admin serves them over HTTP.
type Health struct {
	// Live is false if only a restart helps: the broker is closed, its log or its node has failed, its disk hangs, or it has
	// HungHandlers. A node that is waiting for a quorum is live. So is a broker whose bucket another has taken over (see Offsite), because
	// a restart might displace that one.
	Live bool
	// Ready means that the broker should get traffic: it works and is not shutting down, its disk can be read, and in a cluster it has a
	// quorum and has caught up in all Raft groups. A new node must also have taken over the vote and the replicas of a member that is
	// down. A broker stays ready with a full disk or at MemoryLimit, because consumers must drain the backlog, and with HungHandlers.
	// With Offsite.Wait it is not ready while an upload is 5 seconds late.
	Ready bool
	// SafeToStop means that the other members form a quorum that has caught up. It reserves nothing; ReserveStop does. It is
	// always true for a single process or a cluster of one, and never for a running member of a cluster of two.
	SafeToStop bool

	WhyNotReady string // empty if Ready; also explains why the broker is not live, unless it has HungHandlers
	WhyNotSafe  string // empty if SafeToStop

	// HungHandlers names the queues whose jobs wait for a Work on this Broker in which every handler is hung, such as: queue "mail". A
	// handler is hung ten minutes after both its context and its ack deadline have ended. Live is then false, but the broker itself works,
	// and serves publishers, clients and other workers as before. It is empty if the broker is not live for another reason.
	HungHandlers string

	// WaitingFor names the queues that calls of Work on this Broker wait for, such as: queue "mail". It is empty if there are none. A Work
	// that waits makes the broker neither unready nor dead, since a web process would lose its traffic for it. Stats.AwaitedQueues has
	// the whole list; see WorkOptions.WaitForQueue.
	WaitingFor string

	// BrokerChanged says when and how a client of package remote last found another broker behind its address, such as a restored one. It
	// is empty if that has never happened, and does not affect the probes.
	BrokerChanged string
}

// Health returns the last known health of the broker. It never blocks, so you can call it for every probe, even after Close.
func (b *Broker) Health() Health {
	of := b.ownHealth()
	h := Health{
		Live: of.Live, Ready: of.Ready, SafeToStop: of.SafeToStop, WhyNotReady: of.WhyNotReady, WhyNotSafe: of.WhyNotSafe,
		BrokerChanged: of.BrokerChanged,
	}
	if !b.closing.Load() {
		h.WaitingFor = b.workers.WaitingFor()
	}
	if h.Live {
		h.HungHandlers = b.workers.HungHandlers()
		h.Live = h.HungHandlers == ""
	}
	return h
}

// ownHealth implements backend.HealthOf.
func (b *Broker) ownHealth() backend.Health {
	if b.closing.Load() {
		return backend.Health{SafeToStop: true, WhyNotReady: "the broker is closed"}
	}
	h := b.backend.Health()
	if _, draining := chans.Await(chans.Ended, b.draining); draining && h.Live {
		h.Ready = false
		h.WhyNotReady = "the broker is shutting down"
	}
	return h
}

// hasBacklog implements pool.Workers.HasBacklog.
func (b *Broker) hasBacklog(queue string) bool {
	q, ok := b.QueueStats(queue) //nolint:forbidigo // a restart would not help while the server is slow
	return ok && !q.Paused && q.Ready > q.PausedReady
}
