package amqpargs

import (
	"fmt"
	"math"
	"reflect"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/model"
)

// withPlainSettings adds the arguments of the settings for which known has no entry.
func withPlainSettings(settings []model.Setting, known []Argument) []Argument {
	for i := range settings {
		s := &settings[i]
		// Only an import reads the group size: the number of replicas is the operator's choice, which a client must not lower.
		if s.AMQP == "" || s.AMQP == model.ArgInitialGroupSize || find(known, s.AMQP).Name != "" {
			continue
		}
		a := Argument{Name: s.AMQP, Min: 1, Max: math.MaxInt32, Setting: s}
		switch field(&bourse.Queue{}, s).Interface().(type) {
		case int:
		case int64:
			a.Max = math.MaxInt64
		case time.Duration:
			a.Kind = Millis
			a.Max = bourse.MaxDelay.Milliseconds()
		case string:
			a.Kind = Text
		case bool:
			a.Kind = Flag
		default:
			panic("amqpargs: Convert needs a rule for " + s.AMQP)
		}
		known = append(known, a)
	}
	return known
}

func field(q *bourse.Queue, s *model.Setting) reflect.Value {
	v := reflect.ValueOf(q).Elem()
	for name := range strings.SplitSeq(s.Name, ".") {
		v = v.FieldByName(name)
	}
	return v
}

// set stores the argument a in a.Setting.
func (a Argument) set(q *bourse.Queue, args Arguments) {
	switch f := field(q, a.Setting); a.Kind {
	case Number:
		f.SetInt(args.Number(a.Name))
	case Millis:
		f.SetInt(int64(args.millis(a.Name)))
	case Text:
		f.SetString(args.Text(a.Name))
	case Flag:
		f.SetBool(args[a.Name] == true)
	}
}

// Of returns a.Setting of q as the value of the argument. ok is false if that is zero or off.
func (a Argument) Of(q *bourse.Queue) (value any, ok bool) {
	f := field(q, a.Setting)
	switch {
	case f.IsZero(), f.Interface() == a.Setting.Off:
		return Absent{}, false
	case a.Kind == Millis:
		return (time.Duration(f.Int()) + time.Millisecond - 1).Milliseconds(), true
	case a.Kind == Number:
		return f.Int(), true
	}
	return f.Interface(), true
}

// WithPolicySettings returns q with those settings of from that a policy can set.
func WithPolicySettings(q, from bourse.Queue) bourse.Queue {
	from.TTLGeneration = q.TTLGeneration // no argument holds it
	for i := range model.QueueSettings {
		if s := &model.QueueSettings[i]; Named(s.AMQP).Policy {
			field(&q, s).Set(field(&from, s))
		}
	}
	// These follow from other arguments. An operator's backoff stays, unless they ask for a delayed retry.
	q.StrictLimits = from.StrictLimits
	q.DeadLetter.Discard = from.DeadLetter.Discard
	if IsDelayedRetry(&from.Retry) || IsDelayedRetry(&q.Retry) || !HasOwnBackoff(&q) && q.Retry.AtTail != from.Retry.AtTail {
		q.Retry = from.Retry
	}
	return q
}

// Changes describes the settings in which two queues differ, apart from the note. It is empty if there are none.
func Changes(have, want bourse.Queue) string {
	want.Note = have.Note
	var changes []string
	for i := range model.QueueSettings {
		s := &model.QueueSettings[i]
		from, to := field(&have, s).Interface(), field(&want, s).Interface()
		if reflect.DeepEqual(from, to) {
			continue
		}
		format := "%s from %v to %v"
		if _, isText := from.(string); isText {
			format = "%s from %q to %q"
		}
		changes = append(changes, fmt.Sprintf(format, s.Name, from, to))
	}
	return strings.Join(changes, ", ")
}
