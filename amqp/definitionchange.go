package amqp

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/rabbitmq/amqpdefs"
)

// changedSince returns the part of missing that the change from an earlier definition to d asks for, or all of it if there is none.
// missing has the queues and exchanges that the broker lacks, and the bindings.
//
// A new binding needs both of its ends, even one that a client has deleted. And what is created gets its bindings, or it would look
// complete and lose messages.
func (d *definition) changedSince(earlier *definition, missing []bourse.Declaration) []bourse.Declaration {
	if earlier == nil {
		return missing
	}
	known := map[string]bool{}
	for _, b := range earlier.Bindings {
		known[identityOf(b)] = true
	}
	absent, wanted := map[resource]bool{}, map[resource]bool{}
	for _, declaration := range missing {
		ends := endsOf(declaration)
		var changed bool
		switch x := declaration.(type) {
		case bourse.Binding:
			changed = !known[identityOf(x)]
		case bourse.Queue:
			absent[ends[0]] = true
			changed = !reflect.DeepEqual(d.queues[x.Name], earlier.queues[x.Name])
		case bourse.Exchange:
			absent[ends[0]] = true
			changed = !reflect.DeepEqual(d.exchanges[x.Name], earlier.exchanges[x.Name])
		}
		for _, end := range ends {
			wanted[end] = wanted[end] || changed
		}
	}
	created := func(r resource) bool { return absent[r] && wanted[r] }
	staysDeleted := func(r resource) bool { return absent[r] && !wanted[r] }
	return slices.DeleteFunc(missing, func(declaration bourse.Declaration) bool {
		if b, ok := declaration.(bourse.Binding); ok && !known[identityOf(b)] {
			return false
		}
		ends := endsOf(declaration)
		return !slices.ContainsFunc(ends, created) || slices.ContainsFunc(ends, staysDeleted)
	})
}

func identityOf(b bourse.Binding) string { return fmt.Sprintf("%#v", b) }

// endsOf returns the source and the target of a binding, or else the queue or the exchange itself.
func endsOf(declaration bourse.Declaration) []resource {
	switch x := declaration.(type) {
	case bourse.Queue:
		return []resource{{kind: "queue", name: x.Name}}
	case bourse.Exchange:
		return []resource{{kind: "exchange", name: x.Name}}
	case bourse.Binding:
		if x.Destination != "" {
			return []resource{{kind: "exchange", name: x.Exchange}, {kind: "exchange", name: x.Destination}}
		}
		return []resource{{kind: "exchange", name: x.Exchange}, {kind: "queue", name: x.Queue}}
	}
	return nil
}

// rulesAlike reports whether d and an earlier definition give a queue or an exchange the same arguments. It is false if there is none.
func (d *definition) rulesAlike(earlier *definition, declaration bourse.Declaration) bool {
	if earlier == nil {
		return false
	}
	now, err := d.effectOn(declaration)
	before, earlierErr := earlier.effectOn(declaration)
	return err == nil && earlierErr == nil && reflect.DeepEqual(now, before)
}

// effect is what a definition makes of a queue or an exchange.
type effect struct {
	known     bool // see declaredArguments
	arguments amqpdefs.Arguments
}

func (d *definition) effectOn(declaration bourse.Declaration) (e effect, err error) {
	switch x := declaration.(type) {
	case bourse.Queue:
		typ, declared, known := d.declaredArguments(x)
		if !known {
			typ = cmp.Or(queueType(x), "classic")
		}
		e.known = known
		e.arguments, err = d.Policies.Apply(typ, x.Name, declared)
	case bourse.Exchange:
		declared, known := d.exchangeArguments(x)
		e.known = known
		e.arguments, err = d.Policies.Apply(amqpdefs.ExchangeType, x.Name, declared)
	}
	return e, err
}
