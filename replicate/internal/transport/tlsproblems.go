package transport

import (
	"fmt"
	"slices"
	"time"

	"github.com/boursemq/bourse/replicate/internal/mtls"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/problems"
)

// Only connections that this node has dialed raise a problem. Every member dials every other, so both sides of a mismatch report it, and
// a stranger who connects to the port cannot cause one.

// reviewInterval is how often the PEM files are read and open connections are checked against them.
const reviewInterval = time.Second

// tlsFault is what was wrong in the last handshake with a member.
type tlsFault struct {
	refusal *mtls.Refusal // nil if it has succeeded
	warning error
}

// watchCredentials verifies open connections again when the credentials change. It runs until the transport closes.
func (t *Transport) watchCredentials() { t.every(reviewInterval, t.reviewCredentials) }

// every calls f once per period, until the transport closes.
func (t *Transport) every(period time.Duration, f func()) {
	tick := time.NewTicker(period)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			f()
		case <-t.ctx.Done():
			return
		}
	}
}

func (t *Transport) reviewCredentials() {
	credentials, err := t.credentials()
	if err != nil {
		return // Start has failed
	}
	t.tls.reviewing.Lock()
	defer t.tls.reviewing.Unlock()
	for _, why := range credentials.Reverify() {
		t.env.Logger.Warn("a connection is closed, since its certificate is no longer valid", "err", why)
	}
	own, r := credentials.Report(), &t.tls
	r.mu.Lock()
	defer r.mu.Unlock()
	if (own.Untrusted == nil) != (r.own.Untrusted == nil) {
		r.accepted = false
	}
	// The problem for this may be hidden by a more urgent one, and a cluster of one has none.
	if own.Ignored != nil && fmt.Sprint(own.Ignored) != fmt.Sprint(r.own.Ignored) {
		t.env.Logger.Warn("a PEM file was not reloaded; its earlier content stays in use", "err", own.Ignored)
	}
	r.own = own
	for node := range r.faults {
		_, member := t.env.Cluster.Members()[node]
		if contact := t.env.Peers.View(node).Contact; !member || contact == peers.Gone || contact == peers.Silent {
			delete(r.faults, node)
		}
	}
	t.reportTLSLocked()
}

func (t *Transport) noteHandshake(node uint64, refusal *mtls.Refusal, warning error) {
	r := &t.tls
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.faults == nil {
		r.faults = map[uint64]tlsFault{}
	}
	r.faults[node] = tlsFault{refusal, warning}
	r.accepted = r.accepted || refusal == nil
	t.reportTLSLocked()
}

// reportTLSLocked raises or clears the certificate problem of each member, according to t.tls.
func (t *Transport) reportTLSLocked() {
	var raised []uint64
	defer func() { t.tls.raised = raised }()
	for node := range t.env.Cluster.Members() {
		var text string
		const unfit = "the credentials of node %s do not fit those of node %s: %v"
		switch fault := t.tls.faults[node]; {
		case node == t.env.NodeID:
			text = t.ownTLSProblemLocked()
		case fault.refusal != nil && !fault.refusal.Ours:
			text = fmt.Sprintf(unfit, t.name(node), t.name(t.env.NodeID), fault.refusal)
		case fault.warning != nil:
			text = fmt.Sprintf(unfit, t.name(node), t.name(t.env.NodeID), fault.warning)
		}
		if text != "" {
			t.env.Problems.Raise(problems.Certificate, node, text)
			raised = append(raised, node)
		} else if slices.Contains(t.tls.raised, node) { // ReportRefusal raises this kind too
			t.env.Problems.Clear(problems.Certificate, node)
		}
	}
}

// ownTLSProblemLocked returns the most urgent problem of the node's own credentials, or "".
func (t *Transport) ownTLSProblemLocked() string {
	r, self, others := &t.tls, t.env.NodeID, len(t.env.Cluster.Members())-1
	var refuser uint64
	failing := 0
	for node, fault := range r.faults {
		if fault.refusal == nil || node == 0 {
			continue
		}
		failing++
		if fault.refusal.Ours && (refuser == 0 || node < refuser) {
			refuser = node
		}
	}
	switch {
	case others == 0:
		return ""
	case r.own.Unusable != nil:
		return fmt.Sprintf("node %s cannot use its %v", t.name(self), r.own.Unusable)
	case refuser != 0:
		return fmt.Sprintf("node %s refuses the certificate of node %s: %s", t.name(refuser), t.name(self), r.faults[refuser].refusal.Text)
	case r.own.Untrusted != nil && !r.accepted:
		return fmt.Sprintf("node %s cannot verify its own CertFile: %v", t.name(self), r.own.Untrusted)
	case failing >= others && others > 1:
		return fmt.Sprintf("the credentials of node %s fit those of no other member; correct its Secret or its PEM files", t.name(self))
	case r.own.Ignored != nil:
		return fmt.Sprintf("node %s keeps using the earlier content of its %v", t.name(self), r.own.Ignored)
	case r.own.Expiring != nil:
		return fmt.Sprintf("node %s will lose its connections: %v", t.name(self), r.own.Expiring)
	}
	return ""
}
