package model

import (
	"fmt"

	"github.com/boursemq/bourse/internal/route"
)

// This file has what a declaration means for a queue that exists.

// Compare returns a *PreconditionError with each field in which the existing settings have differ from d, or nil if none does. Both must
// have their defaults applied.
func (d Settings) Compare(have Settings) error {
	d = d.Inherit(have).WithImplied(have)
	d.Note = have.Note
	var f route.Differences
	for s := range allSettings {
		same := s.in(&d).is(s.get(&have)) || s.Tag != 0 && s.isOff(&d) && s.isZero(&have)
		if !same {
			f.Add(s.Name, s.text(&have), s.text(&d))
		}
	}
	return f.Precondition(fmt.Sprintf("queue %q", d.Name))
}

// WithImplied returns d with the settings that the AMQP listener has added by itself to the queue have, which then has a Note. Programs
// declare such queues without those settings. The result may be invalid.
func (d Settings) WithImplied(have Settings) Settings {
	if have.Note == "" || d.HasRabbitMQFlags() {
		return d
	}
	d.StrictLimits = have.StrictLimits
	if have.QuorumPriorities && d.Priorities <= 1 {
		d.QuorumPriorities = true
		d.Priorities = QuorumLevels
	}
	if IsStrictQuorum(have.Note) && have.Priorities == StrictQuorumLevels && d.Priorities <= 1 {
		d.Priorities = StrictQuorumLevels
	}
	return d
}

// KeepImplied is WithImplied for a declaration that may replace have. It stays valid, since it gets no setting that it rules out.
func (d Settings) KeepImplied(have Settings) Settings {
	have.StrictLimits = have.StrictLimits && d.Overflow != Block
	return d.WithImplied(have)
}

// WithMutableOf returns d with the fields of to that are not Fixed.
func (d Settings) WithMutableOf(to *Settings) Settings {
	for s := range allSettings {
		if !s.Fixed {
			s.copy(&d, to)
		}
	}
	return d
}
