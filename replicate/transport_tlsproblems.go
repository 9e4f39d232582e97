package replicate

import (
	"fmt"
	"slices"
	"time"

	"github.com/boursemq/bourse/replicate/internal/mtls"
)

// Only connections that this node has dialed raise a problem. Every member dials every other, so both sides of a mismatch report it, and
// a stranger who connects to the port cannot cause one.

// reviewEvery is how often the PEM files are read and open connections are checked against them.
const reviewEvery = time.Second

// tlsFault is what was wrong in the last handshake with a member.
type tlsFault struct {
	refusal *mtls.Refusal // nil: it has succeeded
	warning error
}

// watchCredentials verifies open connections again when the credentials change. It runs until the transport closes.
func (t *transport) watchCredentials() { t.every(reviewEvery, t.reviewCredentials) }

// every calls f once per period, until the transport closes.
func (t *transport) every(period time.Duration, f func()) {
	tick := time.NewTicker(period)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			f()
		case <-t.over.Done():
			return
		}
	}
}

func (t *transport) reviewCredentials() {
	credentials, err := t.credentials()
	if err != nil {
		return // Start has failed
	}
	t.trust.reviewing.Lock()
	defer t.trust.reviewing.Unlock()
	for _, why := range credentials.Reverify() {
		t.env.Logger.Warn("a connection is closed, since its certificate is no longer valid", "err", why)
	}
	own, r := credentials.Report(), &t.trust
	r.mu.Lock()
	defer r.mu.Unlock()
	if (own.Untrusted == nil) != (r.own.Untrusted == nil) {
		r.accepted = false
	}
	r.own = own
	for node := range r.faults {
		if contact := t.env.Peers.view(node).contact; contact == contactGone || contact == contactSilent {
			delete(r.faults, node)
		}
	}
	t.reportTLSLocked()
}

func (t *transport) noteHandshake(node uint64, refusal *mtls.Refusal, warning error) {
	r := &t.trust
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.faults == nil {
		r.faults = map[uint64]tlsFault{}
	}
	r.faults[node] = tlsFault{refusal, warning}
	r.accepted = r.accepted || refusal == nil
	t.reportTLSLocked()
}

// reportTLSLocked brings the problems of all members in line with t.trust.
func (t *transport) reportTLSLocked() {
	var raised []uint64
	defer func() { t.trust.raised = raised }()
	for node := range t.env.Cluster.members() {
		var text string
		const unfit = "the credentials of node %d do not fit those of node %d: %v"
		switch fault := t.trust.faults[node]; {
		case node == t.env.NodeID:
			text = t.ownTLSProblemLocked()
		case fault.refusal != nil && !fault.refusal.Ours:
			text = fmt.Sprintf(unfit, node, t.env.NodeID, fault.refusal)
		case fault.warning != nil:
			text = fmt.Sprintf(unfit, node, t.env.NodeID, fault.warning)
		}
		if text != "" {
			t.env.Problems.raise(problemCertificate, node, text)
			raised = append(raised, node)
		} else if slices.Contains(t.trust.raised, node) { // complain raises this kind too
			t.env.Problems.clear(problemCertificate, node)
		}
	}
}

// ownTLSProblemLocked returns the most urgent problem of the node's own credentials, or "".
func (t *transport) ownTLSProblemLocked() string {
	r, self, others := &t.trust, t.env.NodeID, len(t.env.Cluster.members())-1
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
		return fmt.Sprintf("node %d cannot use its %v", self, r.own.Unusable)
	case refuser != 0:
		return fmt.Sprintf("node %d refuses the certificate of node %d: %s", refuser, self, r.faults[refuser].refusal.Text)
	case r.own.Untrusted != nil && !r.accepted:
		return fmt.Sprintf("node %d cannot verify its own CertFile: %v", self, r.own.Untrusted)
	case failing >= others && others > 1:
		return fmt.Sprintf("the credentials of node %d fit those of no other member; correct its Secret or its PEM files", self)
	case r.own.Ignored != nil:
		return fmt.Sprintf("node %d keeps using the earlier content of its %v", self, r.own.Ignored)
	case r.own.Expiring != nil:
		return fmt.Sprintf("node %d will lose its connections: %v", self, r.own.Expiring)
	}
	return ""
}
