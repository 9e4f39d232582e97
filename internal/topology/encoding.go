package topology

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// The encoding of a topology, for checkpoints:
//
//	version 1 | next id
//	count | count times: an exchange                    by name
//	count | count times: id, a queue, its revision and owner    by name, see appendRevision and appendOwner
//	count | count times: a binding                      as bindings yields them
//	count | count times: id, a schedule                 by name
//
// with the fields as package model encodes them. Everything is in the one order it can have,
// so equal topologies have equal encodings, whatever their history.
//
// The version is 2 if a field that came with engine.FeatureAMQP is set, so that earlier releases report newer data, and not corruption.
// It is 3 with a field of engine.FeatureAMQPParity, or a delay queue, and 4 with a field of engine.FeatureTenants.
const (
	topologyVersion        = 1
	topologyVersionAMQP    = 2
	topologyVersionParity  = 3
	topologyVersionTenants = 4
)

// AppendTo appends the topology for a checkpoint.
func (t *Topology) AppendTo(dst []byte) []byte {
	dst = append(dst, t.version())
	dst = wire.AppendUvarint(dst, uint64(t.nextID))
	dst = t.AppendExchanges(dst)
	dst = wire.AppendUvarint(dst, uint64(btree.Len(t.queueNames)))
	for q := range t.Queues {
		dst = wire.AppendUvarint(dst, uint64(q.ID))
		dst = t.appendOwner(t.appendRevision(q.Settings.AppendTo(dst), q.ID), q)
	}
	return t.appendSchedules(t.AppendBindings(dst))
}

func (t *Topology) version() byte {
	if t.NeedsTenants() {
		return topologyVersionTenants
	}
	if t.needsParity() {
		return topologyVersionParity
	}
	return topologyVersion + byte(bit(t.needsAMQP()))
}

// NeedsTenants reports whether t has a field that needs engine.FeatureTenants.
func (t *Topology) NeedsTenants() bool {
	for def := range t.Queues {
		if def.GroupMaxMessages != 0 || t.Declared(def).GroupMaxMessages != 0 {
			return true
		}
	}
	return false
}

func (t *Topology) needsParity() bool {
	for def := range t.Queues {
		if def.HasParity() || def.IsDelayQueue() || new(t.Declared(def)).HasParity() {
			return true
		}
	}
	return t.NeedsParity()
}

// AppendEarlier is AppendTo for a client that does not know engine.FeatureAMQPParity. It leaves out what came with that feature or
// later, and appends nothing if there is none of it.
func (t *Topology) AppendEarlier(dst []byte) []byte {
	if !t.needsParity() && !t.NeedsTenants() {
		return dst
	}
	var queues []byte
	count := uint64(0)
	for q := range t.Queues {
		if q.IsDelayQueue() {
			continue
		}
		count++
		queues = t.appendReduced(queues, q, model.Settings.WithoutParity)
	}
	dst = wire.AppendUvarint(append(dst, topologyVersion+byte(bit(t.needsAMQP()))), uint64(t.nextID))
	dst = append(wire.AppendUvarint(t.AppendEarlierExchanges(dst), count), queues...)
	return t.appendSchedules(t.AppendEarlierBindings(dst))
}

// AppendWithoutTenants is AppendEarlier for a client that knows engine.FeatureAMQPParity, but not engine.FeatureTenants. It appends nothing
// if AppendEarlier or AppendTo gives such a client all that it can read.
func (t *Topology) AppendWithoutTenants(dst []byte) []byte {
	if !t.NeedsTenants() || !t.needsParity() {
		return dst
	}
	dst = t.AppendExchanges(wire.AppendUvarint(append(dst, topologyVersionParity), uint64(t.nextID)))
	dst = wire.AppendUvarint(dst, uint64(btree.Len(t.queueNames)))
	for q := range t.Queues {
		dst = t.appendReduced(dst, q, model.Settings.WithoutTenants)
	}
	return t.appendSchedules(t.AppendBindings(dst))
}

// appendReduced appends a queue as AppendTo does, with the settings that reduce leaves.
func (t *Topology) appendReduced(dst []byte, q model.QueueDef, reduce func(model.Settings) model.Settings) []byte {
	dst = wire.AppendUvarint(reduce(q.Settings).AppendTo(wire.AppendUvarint(dst, uint64(q.ID))), t.Revision(q.ID))
	if t.Revision(q.ID) > 0 {
		dst = reduce(t.Declared(q)).AppendTo(dst)
	}
	return t.appendOwner(dst, q)
}

// needsAMQP reports whether t has a field that needs engine.FeatureAMQP. The settings with which a queue was first declared count too.
func (t *Topology) needsAMQP() bool {
	for def := range t.Queues {
		if model.AMQPField(def.Settings) != "" || model.AMQPField(t.Declared(def)) != "" {
			return true
		}
	}
	for def := range t.Schedules {
		if def.Message.AMQPField() != "" {
			return true
		}
	}
	return t.NeedsAMQP()
}

// Decode is the inverse of AppendTo, for readers of the declarations. The result has default limits. It lacks the Raft groups and the
// versions of Reconcile, which a checkpoint stores separately.
func Decode(b []byte) (*Topology, error) {
	r := wire.NewReader(b)
	t, err := Read(&r, Limits{})
	if err != nil {
		return nil, err
	}
	return t, r.Done()
}

// Read reads what AppendTo wrote. It returns wire.ErrMalformed for anything that could not have been declared, or is out of order. limits
// apply only to later declarations. What was declared under higher limits is kept, because a broker must be able to open what it has
// stored.
func Read(r *wire.Reader, limits Limits) (*Topology, error) {
	t, err := decodeTopologyBody(r)
	if err != nil {
		r.Fail()
		return nil, errtext.Errorf("topology: %w", err)
	}
	t.limits = limits.WithDefaults()
	return t, nil
}

func decodeTopologyBody(r *wire.Reader) (*Topology, error) {
	version := r.Byte()
	if r.Err() != nil {
		return nil, wire.ErrMalformed
	} else if version < topologyVersion || version > topologyVersionTenants {
		return nil, errtext.Errorf("%w: version %d, this binary reads up to %d", engine.ErrForeignDir, version, topologyVersionTenants)
	}
	e := New(Limits{}).edit()
	e.copied = true
	e.nextID = model.QueueID(r.Uvarint())
	if err := e.routes.DecodeExchanges(r); err != nil {
		return nil, err
	}
	if err := e.decodeQueues(r); err != nil {
		return nil, err
	}
	if err := e.routes.DecodeBindings(r); err != nil {
		return nil, err
	}
	if r.Err() != nil || e.decodeSchedules(r) != nil || e.done().version() != version {
		return nil, wire.ErrMalformed
	}
	return e.done(), nil
}

func (e *editor) decodeQueues(r *wire.Reader) error {
	last, parked := "", false
	for range r.Count(12) {
		q := &model.QueueDef{ID: model.QueueID(r.Uvarint()), Settings: model.DecodeSettings(r)}
		if r.Err() != nil || q.Name <= last || q.ID == 0 || q.ID >= e.nextID || !q.Settings.Equal(q.WithDefaults()) {
			return wire.ErrMalformed
		}
		last = q.Name
		changed := e.decodeRevision(r, q)
		e.decodeOwner(r, q)
		if q.Name == model.ParkingQueue {
			if have, _ := e.Queue(model.ParkingQueue); q.ID != have.ID || !q.Settings.Equal(have.Settings) || changed {
				return wire.ErrMalformed
			}
			parked = true
			continue
		}
		if _, taken := e.QueueByID(q.ID); taken || q.ID >= shardedBit || q.ValidateStored() != nil {
			return wire.ErrMalformed
		}
		if btree.Len(e.queueNames) > model.MaxQueues {
			return errtext.Errorf("%w: %w", wire.ErrMalformed, engine.ErrTooMany)
		}
		e.addDef(q)
	}
	if !parked || r.Err() != nil {
		return wire.ErrMalformed
	}
	return e.findSharded()
}

// bit returns 1 for true and 0 for false.
func bit(set bool) uint64 {
	if set {
		return 1
	}
	return 0
}
