package amqpargs

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"strconv"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/model"
)

// Value is an argument in the form in which it is compared, and shown in errors.
type Value struct {
	Name  string
	Value any
}

// Digest returns the value for Note.Digest.
func Digest(values []Value) string {
	h := fnv.New64a()
	for _, v := range values {
		if v.Value != (Absent{}) {
			_, _ = fmt.Fprintf(h, "%s=%v\n", v.Name, v.Value) // a hash returns no error
		}
	}
	return strconv.FormatUint(h.Sum64(), 36)
}

// ExchangeValues returns the arguments of an exchange that a redeclaration compares.
func ExchangeValues(x bourse.Exchange) []Value {
	return []Value{{"alternate-exchange", shown(x.Alternate)}}
}

// Values converts the settings of a queue to the arguments that are compared with those of d.
func (d Declaration) Values(of bourse.Queue) []Value {
	want := Convert(d)
	return valuesFor(&want, &of, d.Arguments.Has(model.ArgDeliveryLimit))
}

// Digest identifies the arguments of d.
func (d Declaration) Digest() string { return Digest(d.Values(Convert(d))) }

// QueueValues returns the arguments that give a queue of that type the settings of q.
func QueueValues(q bourse.Queue, typ string) []Value {
	want := q
	want.MaxRetries = Declaration{Arguments: Arguments{model.ArgQueueType: typ}}.maxRetries()
	want.StrictLimits = q.StrictLimits || q.MaxMessages > 0 || q.MaxBytes > 0 // so that a queue from Go shows its overflow too
	if q.GroupConcurrency == 1 {
		want.GroupConcurrency = 0 // the default
	}
	return valuesFor(&want, &q, false)
}

// valuesFor converts the settings of a queue to arguments. An argument that has a default is included only if the client has sent it, or
// if the queue differs. The names, order and formats must not change, because the stored Note.Digest is computed from them.
func valuesFor(want, of *bourse.Queue, hasLimit bool) []Value {
	only := func(given bool, value any) any {
		if given {
			return value
		}
		return Absent{}
	}
	overflow := "reject-publish"
	if of.Overflow == bourse.DropHead || of.Overflow == bourse.DeadLetterHead {
		overflow = "drop-head"
	}
	if of.DeadLetterRefused {
		overflow = "reject-publish-dlx"
	}
	values := []Value{
		{model.ArgMessageTTL, shownMillis(of.TTL)},
		{model.ArgExpires, shownMillis(of.Expires)},
		{model.ArgMaxLength, only(of.MaxMessages > 0 || of.ZeroMessages, of.MaxMessages)},
		{model.ArgMaxLengthBytes, only(of.MaxBytes > 0 || of.ZeroBytes, of.MaxBytes)},
		{model.ArgOverflow, only(want.StrictLimits, overflow)},
		{model.ArgMaxPriority, only(!HasTypePriorities(of), shown(of.Priorities-1))},
		{model.ArgSingleActiveConsumer, shown(of.SingleActiveConsumer)},
		{model.ArgDeadLetterExchange, shownExchange(of.DeadLetter)},
		{model.ArgDeadLetterRoutingKey, shownKey(of.DeadLetter)},
		{model.ArgDeliveryLimit, only(hasLimit || of.MaxRetries != want.MaxRetries, shownLimit(of.MaxRetries))},
		// The others count only if the client has sent them, so that workers and publishers need not know them.
		{model.ArgGroupConcurrency, only(want.GroupConcurrency != 0, of.GroupConcurrency)},
		{model.ArgGroupRate, only(want.GroupRate.Deliveries != 0, shown(of.GroupRate.Deliveries))},
		{model.ArgGroupRatePeriod, only(want.GroupRate.Deliveries != 0, cmp.Or(of.GroupRate.Per.Milliseconds(), 1000))},
	}
	for _, a := range Known {
		if a.Setting != nil {
			_, given := a.Of(want)
			value, _ := a.Of(of)
			values = append(values, Value{a.Name, only(given, value)})
		}
	}
	return values
}

// Absent is how errors show an argument that is not set. It equals no string.
type Absent struct{}

func (Absent) String() string { return "none" }

func shown[T comparable](v T) any {
	if v == *new(T) {
		return Absent{}
	}
	return v
}

func shownExchange(to bourse.DeadLetter) any {
	if to.DefaultExchange || to.RoutingKey != "" {
		return to.Exchange
	}
	return shown(to.Exchange)
}

func shownKey(to bourse.DeadLetter) any {
	if to.EmptyKey {
		return ""
	}
	return shown(to.RoutingKey)
}

func shownMillis(d time.Duration) any {
	if d == 0 {
		return Absent{}
	}
	return d.Milliseconds() // 0 for NoWait
}

func shownLimit(maxRetries int) int {
	if maxRetries == bourse.NoRetry {
		return 0
	}
	return maxRetries
}
