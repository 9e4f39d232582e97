package model

import (
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/wire"
)

// A program must keep starting when a release adds a setting to bourse.JobQueue, and an older program must not undo a setting that it
// does not know. So a declaration leaves a tagged setting open if that is zero or has its JobQueue value: it accepts whatever the queue
// has. The fields of a struct that came with one feature count as one setting, because a mix of two valid structs may be invalid.

func taggedSettings(yield func(*Setting) bool) {
	for s := range allSettings {
		if s.Tag != 0 && !yield(s) {
			return
		}
	}
}

// holds reports whether d has the values of a column in all fields that form one setting with s.
func (s *Setting) holds(d *Settings, column func(*Setting) any) bool {
	for part := range taggedSettings {
		if part.Since == s.Since && part.Outer() == s.Outer() && !part.in(d).is(column(part)) {
			return false
		}
	}
	return true
}

func (s *Setting) isZero(d *Settings) bool { return s.holds(d, func(*Setting) any { return nil }) }

func (s *Setting) isOpen(d *Settings) bool {
	return s.isZero(d) || s.holds(d, func(part *Setting) any { return part.JobQueue })
}

// isOff looks only at the fields that have an Off value, so that one of them switches a whole struct off.
func (s *Setting) isOff(d *Settings) bool {
	for part := range taggedSettings {
		if part.Since == s.Since && part.Outer() == s.Outer() && part.Off != nil && part.in(d).is(part.Off) {
			return true
		}
	}
	return false
}

// ForJobs returns d with the JobQueue value of each tagged setting.
func (d Settings) ForJobs() Settings {
	for s := range taggedSettings {
		s.set(&d, s.JobQueue)
	}
	return d
}

// Inherit returns d with the values of have in the settings that d leaves open.
func (d Settings) Inherit(have Settings) Settings {
	declared := d.WithDefaults()
	for s := range taggedSettings {
		if s.isOpen(&declared) {
			s.copy(&d, &have)
		}
	}
	return d
}

// OmitOptional changes the queues in ds for a server or a cluster that lacks some tagged settings. It clears those that are open or off,
// and returns the names of the open ones. Any other value stays, so that it is refused. lacks is called only where its answer matters.
func OmitOptional(ds []Declaration, lacks func(*Setting) bool) (omitted []string) {
	for i, d := range ds {
		q, isQueue := d.(Settings)
		if !isQueue || !q.HasTagged() {
			continue
		}
		declared := q.WithDefaults()
		for s := range taggedSettings {
			open := s.isOpen(&declared)
			optional := s.isSet(&declared) && (open || s.isOff(&declared))
			if !optional || !lacks(s) {
				continue
			}
			q = q.Without(func(other *Setting) bool { return other == s })
			if open && !slices.Contains(omitted, s.Name) {
				omitted = append(omitted, s.Name)
			}
		}
		ds[i] = q
	}
	return omitted
}

// Gated returns the settings of d that are set, and that a cluster may lack.
func (d Settings) Gated() (gated []*Setting) {
	for s := range taggedSettings {
		if s.Since != "" && s.isSet(&d) {
			gated = append(gated, s)
		}
	}
	return gated
}

// HasTagged reports whether a tagged setting is set.
func (d *Settings) HasTagged() bool {
	copied := *d // The copy lets callers keep d on their stack.
	for s := range taggedSettings {
		if s.isSet(&copied) {
			return true
		}
	}
	return false
}

// appendTagged appends the tag and the value of each tagged setting that is set, by ascending tag, and then the tag 0.
func (d Settings) appendTagged(dst []byte) []byte {
	for s := range taggedSettings {
		if !s.isSet(&d) {
			continue
		}
		dst = wire.AppendUvarint(dst, s.Tag)
		switch p := s.field(&d).(type) {
		case *bool:
			dst = wire.AppendBool(dst, *p)
		case *int:
			dst = wire.AppendVarint(dst, int64(*p))
		case *int64:
			dst = wire.AppendVarint(dst, *p)
		case *time.Duration:
			dst = wire.AppendVarint(dst, int64(*p))
		case *string:
			dst = wire.AppendString(dst, *p)
		}
	}
	return append(dst, 0)
}

// decodeTagged returns d with what appendTagged wrote. It skips no tag, because the queue would then behave differently here.
func (d Settings) decodeTagged(r *wire.Reader) Settings {
	tag, highest := r.Uvarint(), uint64(0)
	for s := range taggedSettings {
		highest = s.Tag
		if s.Tag != tag {
			continue
		}
		switch p := s.field(&d).(type) {
		case *bool:
			*p = r.Bool()
		case *int:
			*p = r.Int()
		case *int64:
			*p = r.Varint()
		case *time.Duration:
			*p = time.Duration(r.Varint())
		case *string:
			*p = r.String()
		}
		if !s.isSet(&d) {
			r.Fail()
		}
		tag = r.Uvarint()
	}
	if tag > highest {
		r.FailNewer()
	} else if tag != 0 {
		r.Fail()
	}
	return d
}
