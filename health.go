package bourse

import "github.com/boursemq/bourse/internal/chans"

// Health answers the three questions of a scheduler or a load balancer. Package admin serves it over HTTP.
type Health struct {
	// Live is false if only a restart helps: the broker is closed, or its log has failed. A node that waits for the other members of
	// its cluster is live.
	Live bool
	// Ready says that the broker should get work: it is live and not shutting down, and in a cluster it reaches a majority and has
	// caught up in all Raft groups. A full disk or MemoryLimit leaves it ready, since consumers must drain the backlog.
	Ready bool
	// SafeToStop says that the other members keep a majority that has caught up. It reserves nothing, so stop one node at a time.
	// It is always true for a single process and a cluster of one, and never for a running member of a cluster of two.
	SafeToStop bool

	WhyNotReady string // empty if Ready; it also says why the broker is not live
	WhyNotSafe  string // empty if SafeToStop
}

// Health returns the health of the broker from what it last heard. It waits neither for the network nor for a queue, so it can be
// called for each probe, and after Close.
func (b *Broker) Health() Health {
	if b.closing.Load() {
		return Health{SafeToStop: true, WhyNotReady: "the broker is closed"}
	}
	h := Health(b.backend.Health())
	if _, draining := chans.Await(chans.Ended, b.draining); draining && h.Live {
		h.Ready, h.WhyNotReady = false, "the broker is shutting down"
	}
	return h
}
