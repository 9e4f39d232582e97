package topology

import (
	"slices"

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
// The version is the lowest that can hold the topology. It is 2 if a field that came with machine.RulesAMQP is set.
// It is 3 with a field of machine.RulesAMQPParity, or a delay queue, and 4 with a field of machine.RulesTenants. It is 5 with
// any tagged setting, so a new one needs no new version, with Schedule.SkipIfUnfinished, and after an update of ParkingQueue.
const (
	topologyVersion         = 1
	topologyVersionAMQP     = 2
	topologyVersionRabbitMQ = 3
	topologyVersionTenants  = 4
	topologyVersionTagged   = 5
)

// ErrNewerSetting is the error for a checkpoint in which a queue has a setting with an unknown tag.
var ErrNewerSetting = errtext.Errorf("%w: a queue has a setting of a newer version", engine.ErrForeignDir)

// AppendTo appends the topology for a checkpoint.
func (t *Topology) AppendTo(dst []byte) []byte { return t.appendView(dst, wholeView) }

// AppendFor is AppendTo for a client. It leaves out what the client does not know.
func (t *Topology) AppendFor(dst []byte, client model.Known) []byte {
	if client.All() {
		return t.AppendTo(dst)
	}
	return t.appendView(dst, client.View)
}

// Complete is the inverse of AppendFor: it returns the declarations of a client with the settings that the client does not know, whose zero
// values do not mean that they should be cleared. It leaves ds unchanged.
func (t *Topology) Complete(client model.Known, ds []model.Declaration) []model.Declaration {
	all := slices.Clone(ds)
	for i, d := range ds {
		if sent, ok := d.(model.Settings); ok {
			have, _ := t.Named(sent.Name)
			all[i] = client.Complete(sent, have.Settings)
		}
	}
	return all
}

// view returns the part of a queue's settings that an encoding holds.
type view func(model.Settings) model.Settings

func wholeView(d model.Settings) model.Settings { return d }

func (t *Topology) appendView(dst []byte, v view) []byte {
	dst = wire.AppendUvarint(append(dst, t.version(v)), uint64(t.nextID))
	dst = t.AppendBindings(t.appendQueues(t.AppendExchanges(dst), v))
	return t.appendSchedules(dst)
}

func (t *Topology) appendQueues(dst []byte, v view) []byte {
	dst = wire.AppendUvarint(dst, uint64(btree.Len(t.queueNames)))
	for q := range t.Queues {
		dst = v(q.Settings).AppendTo(wire.AppendUvarint(dst, uint64(q.ID)))
		dst = t.appendOwner(t.appendRevision(dst, q.ID, v), q)
	}
	return dst
}

// NeedsTaggedState reports whether the encoding of t has the version for tagged settings.
func (t *Topology) NeedsTaggedState() bool { return t.version(wholeView) >= topologyVersionTagged }

// version returns the lowest version that can hold v. The settings with which a queue was first declared count too.
func (t *Topology) version(v view) byte {
	if t.Revision(model.ParkingID) > 0 {
		return topologyVersionTagged
	}
	version := byte(topologyVersion)
	for q := range t.Queues {
		version = max(version, versionFor(v(q.Settings)), versionFor(v(t.Declared(q))))
	}
	for def := range t.Schedules {
		if def.SkipIfUnfinished {
			return topologyVersionTagged
		}
		if def.Message.NeedsAMQP() {
			version = max(version, topologyVersionAMQP)
		}
	}
	switch {
	case version < topologyVersionRabbitMQ && t.HasExtendedRouting():
		return topologyVersionRabbitMQ
	case version < topologyVersionAMQP && t.NeedsAMQP():
		return topologyVersionAMQP
	}
	return version
}

func versionFor(d model.Settings) byte {
	switch {
	case d.HasTagged():
		return topologyVersionTagged
	case d.GroupMaxMessages != 0:
		return topologyVersionTenants
	case d.HasRabbitMQFlags() || d.IsDelayQueue():
		return topologyVersionRabbitMQ
	case d.HasAMQP():
		return topologyVersionAMQP
	}
	return topologyVersion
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
	if r.Newer() {
		err = ErrNewerSetting
	}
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
	} else if version < topologyVersion || version > topologyVersionTagged {
		return nil, errtext.Errorf("%w: version %d, this binary reads up to %d", engine.ErrForeignDir, version, topologyVersionTagged)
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
	if r.Err() != nil || e.decodeSchedules(r) != nil || e.done().version(wholeView) != version {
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
		e.decodeRevision(r, q)
		e.decodeOwner(r, q)
		if q.Name == model.ParkingQueue {
			if q.ID != model.ParkingID || !e.Declared(*q).Equal(model.ParkingSettings()) || q.ValidateStored() != nil {
				return wire.ErrMalformed
			}
			e.put(q)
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
