package model

import (
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/route"
)

// Declaration is a route.Exchange, Settings of a queue, a route.Binding or a Schedule.
type Declaration interface {
	// Validate checks everything that does not depend on other declarations.
	Validate() *engine.InvalidError
}

// ValidateDeclarations checks each of ds on its own, and returns the first error. Only declarations that pass may be encoded.
func ValidateDeclarations(ds []Declaration) error {
	for _, d := range ds {
		switch d.(type) {
		case route.Exchange, Settings, route.Binding, Schedule:
			if err := d.Validate(); err != nil {
				return err
			}
		default:
			return NotDeclaration(d)
		}
	}
	return nil
}

// ValidateRemovals checks that each of ds names something that can be removed. Of exchanges, queues and schedules only the name counts.
func ValidateRemovals(ds []Declaration) error {
	for _, d := range ds {
		var err *engine.InvalidError
		switch d := d.(type) {
		case route.Exchange:
			err = route.ValidateExchangeName("Exchange.Name", d.Name)
		case Settings:
			err = route.ValidateOwnName("Queue.Name", d.Name)
		case route.Binding:
			err = d.Validate()
		case Schedule:
			err = validateScheduleName(d.Name)
		default:
			err = NotDeclaration(d)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// NotDeclaration returns the error for nil or a pointer in place of a Declaration. The compiler accepts a pointer, because it has the
// methods of the value.
func NotDeclaration(d Declaration) *engine.InvalidError {
	return engine.Invalid("Declaration", "is of type %T, want an Exchange, Queue, Binding or Schedule value", d)
}

// Identity returns d with only the fields that a removal uses. ValidateRemovals does not check the other fields, so a command that held
// them might not decode.
func Identity(d Declaration) Declaration {
	switch d := d.(type) {
	case route.Exchange:
		return route.Exchange{Name: d.Name}
	case Settings:
		return Settings{Name: d.Name}
	case Schedule:
		return Schedule{Name: d.Name}
	case route.Binding:
		d.Note = ""
		return d
	}
	return d
}

// RemoveOnly is a set of conditions that every queue and exchange of a removal must meet.
type RemoveOnly byte

const (
	OnlyUnused RemoveOnly = 1 << iota // a queue has no consumers, an exchange has no bindings
	OnlyEmpty                         // a queue holds no messages
)

// Effort returns how many units of work d counts for.
func Effort(d Declaration) int {
	switch d := d.(type) {
	case Settings:
		return 1 + min(max(d.Shards, 0), MaxQueues)
	case route.Binding:
		return 1 + len(d.Headers)/4 + route.HeaderValueBytes(d.Headers)>>12
	}
	return 1
}

// CountEffort calls each once for every unit of work that d counts for.
func CountEffort(d Declaration, each func()) {
	for range Effort(d) {
		each()
	}
}

// CheckEach calls check with each of ds on its own, and returns the first error. It calls each for every unit of work.
func CheckEach(ds []Declaration, each func(), check func([]Declaration) error) error {
	for one := range slices.Chunk(ds, 1) {
		CountEffort(one[0], each)
		if err := check(one); err != nil {
			return err
		}
	}
	return nil
}
