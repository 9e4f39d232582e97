package model

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/boursemq/bourse/engine"
)

// Setting is a row of QueueSettings. Default, JobQueue and Off have the type of the field, and nil stands for its zero value. Replaying a
// log applies all three, so they never change once they are released.
type Setting struct {
	Name        string // the path of the field in Settings and in bourse.Queue, such as Retry.Min
	JSON        string // its path in the HTTP API, such as retry.min_ms
	Default     any    // replaces the zero value
	DefaultRule string // describes a default that depends on other fields, see Settings.WithDefaults
	Fixed       bool   // Update and Reconcile cannot change it
	// Since is the feature that a cluster needs for the setting. It is empty if every cluster has the setting.
	Since  engine.Feature
	AMQP   string // the argument with which an AMQP client sets it, if any
	NoAMQP string // why an export to RabbitMQ leaves it out, if it does

	// Tag identifies a setting from machine.RulesTaggedState on, in logs, snapshots and handshakes. Such a setting has no Default: zero
	// means that the queue behaves as it did without the setting. Only rows with a Tag have the two columns below.
	Tag      uint64
	JobQueue any // its value in bourse.JobQueue, which must be valid whatever the other settings are
	Off      any // behaves like zero, but does not match other values

	field func(*Settings) any // returns a pointer to the field
}

func allSettings(yield func(*Setting) bool) {
	for i := range QueueSettings {
		if !yield(&QueueSettings[i]) {
			return
		}
	}
}

// SettingNamed returns the row with that Name, or nil.
func SettingNamed(name string) *Setting {
	for s := range allSettings {
		if s.Name == name {
			return s
		}
	}
	return nil
}

// Outer returns the field of Settings that is or contains s: Retry for Retry.Min.
func (s *Setting) Outer() string {
	outer, _, _ := strings.Cut(s.Name, ".")
	return outer
}

func (s *Setting) get(d *Settings) any { return s.in(d).get() }

// set stores a value of the field's type, or the zero value for nil.
func (s *Setting) set(d *Settings, value any) { s.in(d).set(value) }

func (s *Setting) copy(to, from *Settings) { s.set(to, s.get(from)) }

func (s *Setting) isSet(d *Settings) bool { return !s.in(d).is(nil) }

// text returns the value as errors show it. Different values have different texts.
func (s *Setting) text(d *Settings) string {
	switch value := s.get(d).(type) {
	case string:
		return strconv.Quote(value)
	case int:
		return limitText(value)
	default:
		return fmt.Sprintf("%v", value)
	}
}

func limitText(n int) string {
	switch n {
	case NoLimit:
		return "NoLimit"
	case NoRetry:
		return "NoRetry"
	}
	return strconv.Itoa(n)
}

// variable is a field of any type. As an argument, nil stands for the zero value.
type variable interface {
	get() any
	set(value any)
	is(value any) bool
}

func (s *Setting) in(d *Settings) variable {
	switch p := s.field(d).(type) {
	case *bool:
		return scalar[bool]{p}
	case *int:
		return scalar[int]{p}
	case *int64:
		return scalar[int64]{p}
	case *float64:
		return scalar[float64]{p}
	case *string:
		return scalar[string]{p}
	case *time.Duration:
		return scalar[time.Duration]{p}
	case *Overflow:
		return scalar[Overflow]{p}
	case *DuplicateAction:
		return scalar[DuplicateAction]{p}
	case *[]time.Duration:
		return list[time.Duration]{p}
	}
	panic("bourse: Setting.in lacks the type of " + s.Name)
}

type scalar[T comparable] struct{ p *T }

func (v scalar[T]) get() any          { return *v.p }
func (v scalar[T]) set(value any)     { *v.p = orZero[T](value) }
func (v scalar[T]) is(value any) bool { return *v.p == orZero[T](value) }

type list[T comparable] struct{ p *[]T }

func (v list[T]) get() any          { return *v.p }
func (v list[T]) set(value any)     { *v.p = orZero[[]T](value) }
func (v list[T]) is(value any) bool { return slices.Equal(*v.p, orZero[[]T](value)) }

func orZero[T any](value any) T {
	typed, _ := value.(T)
	return typed
}
