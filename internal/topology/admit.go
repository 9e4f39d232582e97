package topology

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"math"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
)

// Admit returns ds without repetitions, as a command should hold them. A broker calls it before it proposes, so that its log never gets
// much more than can be declared. The error is a *PreconditionError if two of ds have the same name and differ. It is ErrTooMany if t and
// the new declarations together exceed limits or route.MaxBindingBytes. Other faults in ds are found when they are declared.
//
// The machine still applies the limits, because t may be out of date and other declarations may be in flight. It does not apply
// MaxBindingBytes, because old logs may hold more.
func (t *Topology) Admit(limits Limits, ds []model.Declaration) ([]model.Declaration, error) {
	return t.admit(limits.WithDefaults(), route.MaxBindingBytes, ds)
}

// Distinct is Admit without limits, for a command that may make room itself.
func (t *Topology) Distinct(ds []model.Declaration) ([]model.Declaration, error) {
	return t.admit(Limits{math.MaxInt, math.MaxInt, math.MaxInt, math.MaxInt}, math.MaxInt64, ds)
}

func (t *Topology) admit(limits Limits, mostBytes int64, ds []model.Declaration) ([]model.Declaration, error) {
	haveExchanges, _, _ := t.Size()
	exchanges := tally{haveExchanges, limits.Exchanges, "exchanges"}
	queues := tally{btree.Len(t.queueNames) - 1, limits.Queues, "queues"}
	schedules := tally{btree.Len(t.scheduleNames), limits.Schedules, "schedules"}
	once, byTitle := make([]model.Declaration, 0, len(ds)), make(map[string]int)
	for _, d := range ds {
		var title string
		var known bool
		var n *tally
		count := 1
		switch d := d.(type) {
		case route.Exchange:
			title, known, n = d.Title(), t.HasExchange(d.Name), &exchanges
		case model.Settings:
			_, known = t.Named(d.Name)
			title = fmt.Sprintf("queue %q", d.Name)
			n = &queues
			count = max(d.Shards, 1)
		case model.Schedule:
			_, known = t.Schedule(d.Name)
			title = fmt.Sprintf("schedule %q", d.Name)
			n = &schedules
		default:
			continue // a binding, whose exchange may come later in ds
		}
		if first, again := byTitle[title]; again {
			once[first] = merged(once[first], d)
			if err := declaredTwice(once[first], d); err != nil {
				return nil, err
			}
			continue
		}
		byTitle[title] = len(once)
		once = append(once, d)
		for ; !known && count > 0; count-- {
			if err := n.add(title); err != nil {
				return nil, err
			}
		}
	}
	return t.admitBindings(limits.Bindings, mostBytes, ds, byTitle, once)
}

// admitBindings appends the distinct bindings of ds to once. byTitle has the index in once of each exchange of ds.
func (t *Topology) admitBindings(
	most int, mostBytes int64, ds []model.Declaration, byTitle map[string]int, once []model.Declaration,
) ([]model.Declaration, error) {
	_, have, bytes := t.Size()
	bindings, seen := tally{have, most, "bindings"}, make(map[[sha256.Size]byte]bool)
	var encoded []byte
	for _, d := range ds {
		b, ok := d.(route.Binding)
		if !ok {
			continue
		}
		kind, known := t.Kind(b.Exchange)
		if !known {
			if i, ok := byTitle[route.Exchange{Name: b.Exchange}.Title()]; ok {
				ex, _ := once[i].(route.Exchange)
				kind = ex.Kind
			}
		}
		encoded = b.Identity(encoded[:0], kind)
		key := sha256.Sum256(encoded)
		if seen[key] {
			continue
		}
		seen[key] = true
		once = append(once, d)
		if t.HasBinding(b) {
			continue
		}
		if err := bindings.add(b.Title()); err != nil {
			return nil, err
		}
		bytes += int64(len(encoded) + len(b.Note))
		if bytes > mostBytes {
			return nil, route.TooMany(b.Title(), route.MaxBindingBytes, "bytes for all bindings")
		}
	}
	return once, nil
}

// AdmitRemoval is Admit for a removal. It returns ErrTooMany if the bindings in ds have more bytes than any topology can hold.
func (t *Topology) AdmitRemoval(ds []model.Declaration) error {
	_, _, have := t.Size()
	most, bytes := max(have, route.MaxBindingBytes), int64(0)
	var encoded []byte
	for _, d := range ds {
		if b, ok := d.(route.Binding); ok {
			encoded = b.AppendTo(encoded[:0])
			bytes += int64(len(encoded))
			if bytes > most {
				return route.TooMany(b.Title(), int(most), "bytes for the bindings of one call")
			}
		}
	}
	return nil
}

// tally counts the declarations of one kind against their limit.
type tally struct {
	n, most int
	things  string
}

func (c *tally) add(title string) error {
	if c.n >= c.most {
		return route.TooMany(title, c.most, c.things)
	}
	c.n++
	return nil
}

// merged returns the first of two declarations of one name, with the settings that it leaves open and the second does not.
func merged(first, second model.Declaration) model.Declaration {
	a, isQueue := first.(model.Settings)
	if !isQueue {
		return first
	}
	b, _ := second.(model.Settings)
	return a.Inherit(b.Inherit(a))
}

// declaredTwice returns a *PreconditionError if two declarations of one name differ, and else nil.
func declaredTwice(first, second model.Declaration) error {
	_, _, err := New(Limits{}).Declare([]model.Declaration{first, second})
	var differs *engine.PreconditionError
	if !errors.As(err, &differs) {
		return nil
	}
	differs.Twice = true
	return differs
}
