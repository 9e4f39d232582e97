package client

import (
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/remote/internal/link"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// classOfLocked says whether r may overtake earlier requests, see protocol.IsPrompt. r is already counted in its budget. If that is
// full, r keeps its place, since the server would otherwise find no room for a request that r has overtaken.
func (s *session) classOfLocked(r *request) link.Class {
	switch {
	case r.bytes > link.MaxPromptBytes:
		return link.Bulk
	case protocol.IsPrompt(r.call) && s.c.budgets[r.class].Bytes < protocol.MaxRequestBytes:
		return link.Prompt
	}
	return link.Ordered
}

// autoExtender is a listener that can tell whether it calls ExtendWaiting regularly. Those of package pool do.
type autoExtender interface{ AutoExtends() bool }

// attachCall returns the call that attaches a consumer with that listener.
func (s *session) attachCall(to backend.Listener) protocol.Call[protocol.Attaching, backend.ConsumerInfo] {
	if x, ok := to.(autoExtender); ok && x.AutoExtends() {
		return protocol.AttachExtending
	}
	return protocol.Attach
}

// MinExtension tells a pool with AutoExtend by how much it has to extend at least, see model.ClientLease.MinAckDeadline.
func (d *consumer) MinExtension() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	return model.ClientLease{Length: d.s.lease, AutoExtend: d.lease != nil && d.s.resumable}.MinAckDeadline()
}

// noteExtended keeps the new times of a delivery that is still on its way.
func (d *consumer) noteExtended(e protocol.Extended) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.extended == nil {
		d.extended = map[deliveryKey]protocol.Extended{}
	}
	d.extended[keyOf(e.Ticket)] = e
}

// applyExtendedLocked updates a delivery that has arrived, if the server has extended it on its way.
func (d *consumer) applyExtendedLocked(got *backend.Delivery) {
	if e, ok := d.extended[keyOf(got.Ticket)]; ok {
		got.Deadline = e.Deadline
		got.Recall = max(got.Recall, e.Recall)
		delete(d.extended, keyOf(got.Ticket))
	}
}
