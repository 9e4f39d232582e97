package apijson

import (
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/model"
)

// The JSON form of a bourse.Queue is a struct whose type is built from model.QueueSettings. A member is nil if its setting is absent.
// Settings that RabbitMQ has too use its names and meanings.

// queueType returns the type of the object whose members have paths that begin with prefix.
func queueType(prefix string) reflect.Type {
	var fields []reflect.StructField
	for _, s := range model.QueueSettings {
		rest, inside := strings.CutPrefix(s.JSON, prefix)
		name, _, nested := strings.Cut(rest, ".")
		field := reflect.StructField{Name: strings.ToUpper(name), Tag: reflect.StructTag(`json:"` + name + `,omitempty"`)}
		if !inside || slices.ContainsFunc(fields, func(f reflect.StructField) bool { return f.Name == field.Name }) {
			continue
		}
		if nested {
			field.Type = reflect.PointerTo(queueType(prefix + name + "."))
		} else {
			field.Type = formOf(s).typ
		}
		fields = append(fields, field)
	}
	return reflect.StructOf(fields)
}

var queueJSON = sync.OnceValue(func() reflect.Type { return queueType("") })

// fieldAt returns a field, such as Retry.Min, of the struct that p points to. It allocates the structs on the way.
func fieldAt(p any, path string) reflect.Value {
	v := reflect.ValueOf(p)
	for name := range strings.SplitSeq(path, ".") {
		if v.Kind() == reflect.Pointer && v.IsNil() {
			v.Set(reflect.New(v.Type().Elem()))
		}
		v = reflect.Indirect(v).FieldByName(name)
	}
	return v
}

func memberAt(j any, path string) reflect.Value { return fieldAt(j, strings.ToUpper(path)) }

// HasSetting reports whether s has another value than its default in q.
func HasSetting(q bourse.Queue, s model.Setting) bool {
	v := fieldAt(&q, s.Name)
	if v.Kind() == reflect.Slice {
		return v.Len() > 0
	}
	return !v.IsZero() && v.Interface() != s.Default
}

// EncodeQueue returns the JSON form of q, with its defaults filled in.
func EncodeQueue(q bourse.Queue) any {
	j := reflect.New(queueJSON()).Interface()
	for _, s := range model.QueueSettings {
		v := fieldAt(&q, s.Name)
		if v.IsZero() && s.Default != nil {
			v = reflect.ValueOf(s.Default)
		}
		if strings.Contains(s.JSON, ".") && fieldAt(&q, s.Outer()).IsZero() {
			continue
		}
		if member := formOf(s).encode(v); !member.IsNil() {
			memberAt(j, s.JSON).Set(member)
		}
	}
	return j
}

// ReadQueue is the inverse of EncodeQueue. read must pass its argument to Decode.
func ReadQueue(name string, read func(into any) error) (bourse.Queue, error) {
	j := reflect.New(queueJSON()).Interface()
	if err := read(j); err != nil {
		return bourse.Queue{}, err
	}
	return decodeQueue(name, j)
}

func decodeQueue(name string, j any) (bourse.Queue, error) {
	q := bourse.Queue{Name: name}
	for _, s := range model.QueueSettings {
		v, err := formOf(s).decode(memberAt(j, s.JSON))
		if err != nil {
			return q, err
		}
		fieldAt(&q, s.Name).Set(v)
	}
	if q.QuorumPriorities && q.Priorities == 1 {
		q.Priorities = 0 // its default
	}
	return q, nil
}

// PatchQueue applies a JSON Merge Patch to have. read must pass its argument to Decode, and return Decoded.Nulls.
func PatchQueue(have bourse.Queue, read func(into any) (nulls []string, err error)) (bourse.Queue, error) {
	had := have.DeadLetter
	have.DeadLetter.DefaultExchange = false
	have.DeadLetter.EmptyKey = false
	j := EncodeQueue(have)
	nulls, err := read(j)
	if err != nil {
		return bourse.Queue{}, err
	}
	q, err := decodeQueue(have.Name, j)
	// The two flags stand for an empty exchange and an empty key, so a patch that replaces or resets the exchange or the key clears them.
	untouched := func(flag, standsFor string) bool {
		return memberAt(j, flag).IsNil() && !slices.Contains(nulls, flag) && !slices.Contains(nulls, standsFor)
	}
	to := &q.DeadLetter
	if untouched("dead_letter_default_exchange", "dead_letter_exchange") {
		to.DefaultExchange = had.DefaultExchange && to.Exchange == "" && to.RoutingKey == "" && !to.Discard
	}
	if untouched("dead_letter_empty_key", "dead_letter_routing_key") {
		to.EmptyKey = had.EmptyKey && (to.Exchange != "" || to.DefaultExchange) && to.RoutingKey == ""
	}
	return q, err
}
