package apijson

import (
	"cmp"
	"reflect"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/model"
)

// form converts between a field of bourse.Queue and its member in JSON.
type form struct {
	typ    reflect.Type // of the member: a pointer or a slice
	encode func(field reflect.Value) (member reflect.Value)
	decode func(member reflect.Value) (field reflect.Value, err error)
}

// The names of the values of two enumerations, indexed by value. The first is the default.
var (
	overflowsInJSON  = []string{"reject-publish", "drop-head", "dead-letter", "block"}
	duplicatesInJSON = []string{"ignore", "replace", "bump", "debounce"}
)

// CanEncode reports whether the enumerations in q have names. EncodeQueue panics otherwise; no broker accepts such a queue.
func CanEncode(q bourse.Queue) bool {
	return int(q.Overflow) < len(overflowsInJSON) && int(q.Dedup.OnDuplicate) < len(duplicatesInJSON)
}

// formOf goes by the type of a setting, except where the API follows a convention of RabbitMQ.
func formOf(s model.Setting) form {
	switch s.Name {
	case "Transient":
		return newForm(
			func(transient bool) *bool { return new(!transient) },
			func(durable *bool) (bool, error) { return durable != nil && !*durable, nil })
	case "Priorities":
		return newForm(
			func(levels int) *uint8 { return new(uint8(max(levels, 1) - 1)) },
			func(highest *uint8) (int, error) { return int(orZero(highest)) + 1, nil })
	case "MaxRetries":
		return newForm(EncodeRetries, DecodeRetries)
	case "TTL":
		return durationForm(bourse.NoWait)
	}
	switch fieldAt(new(bourse.Queue), s.Name).Interface().(type) {
	case bool:
		return plainForm[bool]()
	case int:
		return plainForm[int]()
	case int64:
		return plainForm[int64]()
	case float64:
		return plainForm[float64]()
	case string:
		return plainForm[string]()
	case time.Duration:
		off, _ := s.Off.(time.Duration)
		return durationForm(off)
	case []time.Duration:
		return newForm(convertAll[Millis, time.Duration],
			func(all []Millis) ([]time.Duration, error) { return convertAll[time.Duration](all), nil })
	case bourse.Overflow:
		return enumerationForm[bourse.Overflow](s.JSON, overflowsInJSON)
	case bourse.DuplicateAction:
		return enumerationForm[bourse.DuplicateAction](s.JSON, duplicatesInJSON)
	}
	panic("bourse: formOf lacks the type of " + s.Name)
}

func newForm[Field, Member any](encode func(Field) Member, decode func(Member) (Field, error)) form {
	return form{
		typ: reflect.TypeFor[Member](),
		encode: func(v reflect.Value) reflect.Value {
			field, _ := reflect.TypeAssert[Field](v)
			return reflect.ValueOf(encode(field))
		},
		decode: func(v reflect.Value) (reflect.Value, error) {
			member, _ := reflect.TypeAssert[Member](v)
			field, err := decode(member)
			return reflect.ValueOf(field), err
		},
	}
}

func plainForm[T comparable]() form {
	return newForm(unlessZero[T], func(member *T) (T, error) { return orZero(member), nil })
}

// durationForm writes a special value as 0, since the API has no negative durations. The field's zero value is an absent member.
func durationForm(special time.Duration) form {
	encode := func(d time.Duration) *Millis {
		if d != 0 && d == special {
			return new(Millis)
		}
		return unlessZero(Millis(d))
	}
	return newForm(encode, func(member *Millis) (time.Duration, error) {
		if member == nil {
			return 0, nil
		}
		return cmp.Or(time.Duration(*member), special), nil
	})
}

func enumerationForm[T ~uint8](path string, names []string) form {
	return newForm(func(value T) *string { return new(names[value]) }, func(name *string) (T, error) {
		i, err := IndexOfName(path, cmp.Or(orZero(name), names[0]), names)
		return T(i), err
	})
}

func convertAll[To, From ~int64](all []From) (converted []To) {
	for _, one := range all {
		converted = append(converted, To(one))
	}
	return converted
}

func unlessZero[T comparable](value T) *T {
	var zero T
	if value == zero {
		return nil
	}
	return &value
}

func orZero[T any](p *T) T { return *cmp.Or(p, new(T)) }
