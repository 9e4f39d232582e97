package model

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// This file has the validation and encoding of the queue settings that came with machine.RulesAMQP.

// HasAMQP reports whether the encoding of d has the part that appendAMQP writes.
func (d *Settings) HasAMQP() bool {
	return d.DeleteOnCancel || d.AllowGet || d.DeadLetter.EmptyKey || d.DeadLetter.DefaultExchange || d.Note != ""
}

func (d *Settings) validateAMQP() *engine.InvalidError {
	switch to := &d.DeadLetter; {
	case d.DeleteOnCancel && d.Transient:
		return engine.Invalid("Queue.DeleteOnCancel", "is set together with Transient; set AutoDelete instead")
	case d.DeleteOnCancel && d.Shards != 0:
		return engine.Invalid("Queue.Shards", "is set together with DeleteOnCancel: one shard could be deleted without the others")
	case d.AllowGet && !d.SingleActiveConsumer:
		return engine.Invalid("Queue.AllowGet", "is set without SingleActiveConsumer, where Get works anyway")
	case to.DefaultExchange && (to.Exchange != "" || to.RoutingKey != "" || to.Discard):
		return engine.Invalid("Queue.DeadLetter.DefaultExchange", "is set together with Exchange, RoutingKey or Discard")
	case to.EmptyKey && (to.RoutingKey != "" || !to.HasTarget()):
		return engine.Invalid("Queue.DeadLetter.EmptyKey", "needs an Exchange or DefaultExchange, and no RoutingKey")
	}
	return route.ValidateNote("Queue.Note", d.Note)
}

func (d *Settings) appendAMQP(dst []byte) []byte {
	for _, set := range [...]bool{d.DeleteOnCancel, d.AllowGet, d.DeadLetter.EmptyKey, d.DeadLetter.DefaultExchange} {
		dst = wire.AppendBool(dst, set)
	}
	return wire.AppendString(dst, d.Note)
}

func (d *Settings) decodeAMQP(r *wire.Reader) {
	d.DeleteOnCancel = r.Bool()
	d.AllowGet = r.Bool()
	d.DeadLetter.EmptyKey = r.Bool()
	d.DeadLetter.DefaultExchange = r.Bool()
	d.Note = r.String()
}
