package topology

import (
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
)

// A client of an older release can neither read nor send the fields that came later, see AppendFor. So their zero values in its
// declarations do not mean that they should be cleared.

// Purpose is what a client does with its declarations.
type Purpose uint8

const (
	ToDeclare Purpose = iota // in Declare or Reconcile
	ToFind                   // in Check or Delete
	ToUpdate
)

// Complete returns the declarations of a client, with what the client cannot see of those that exist. It leaves ds unchanged.
func (t *Topology) Complete(client model.Known, purpose Purpose, ds []model.Declaration) []model.Declaration {
	extended := client.HasFeature(engine.FeatureAMQPParity)
	all := make([]model.Declaration, 0, len(ds))
	for _, d := range ds {
		switch sent := d.(type) {
		case model.Settings:
			have, _ := t.Named(sent.Name)
			if !extended && purpose != ToUpdate {
				sent = sent.KeepImplied(have.Settings)
			}
			d = client.Complete(sent, have.Settings)
		case model.Schedule:
			have, _ := t.Schedule(sent.Name)
			hidden := have.SkipIfUnfinished && !client.HasFeature(engine.FeatureTaggedState)
			if hidden && sent.CatchUp != model.CatchUpAll { // That policy rules the setting out.
				sent.SkipIfUnfinished = true
				d = sent
			}
		case route.Exchange:
			if !extended {
				d = t.CompleteExchange(sent)
			}
		case route.Binding:
			if !extended {
				all = t.appendBindingsSeenAs(all, sent, purpose)
				continue
			}
		}
		all = append(all, d)
	}
	return all
}

func (t *Topology) appendBindingsSeenAs(all []model.Declaration, sent route.Binding, purpose Purpose) []model.Declaration {
	found := t.BindingsSeenAs(sent)
	// An AMQP client may remove its variant at any time, so a variant cannot replace the binding that a program declares.
	if len(found) == 0 || purpose == ToDeclare && route.IsVariant(found[0].Headers) {
		all = append(all, sent)
	}
	for _, b := range found {
		all = append(all, b)
	}
	return all
}
