package amqpargs

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/model"
)

// Arguments holds the arguments of a queue by name. A valid value is an int64, a string or a bool.
type Arguments map[string]any

// Has reports whether an argument is given.
func (a Arguments) Has(name string) bool { return a[name] != nil }

// Number returns an integer argument, or 0.
func (a Arguments) Number(name string) int64 {
	n, _ := a[name].(int64)
	return n
}

// Text returns a string argument, or "".
func (a Arguments) Text(name string) string {
	text, _ := a[name].(string)
	return text
}

func (a Arguments) millis(name string) time.Duration {
	return time.Duration(a.Number(name)) * time.Millisecond
}

// Kind is the type of an argument.
type Kind int

// The kinds of arguments.
const (
	Number Kind = iota
	Millis
	Text
	Flag
)

// Argument describes an argument of a queue.
type Argument struct {
	Name     string
	Kind     Kind
	Min, Max int64 // of a Number or Millis
	Policy   bool  // a policy can set it, under its name without "x-"
	// DelayedRetry marks the arguments of delayedretry.go. RabbitMQ accepts any value for them, and ignores one that is invalid.
	DelayedRetry bool
	// Setting is the setting that takes the value as it is. It is nil if Convert has a rule for the argument.
	Setting *model.Setting
}

// Known lists the arguments that Convert reads.
var Known = withPlainSettings(model.QueueSettings, []Argument{
	{Name: model.ArgQueueType, Kind: Text},
	{Name: model.ArgMessageTTL, Kind: Millis, Max: bourse.MaxDelay.Milliseconds(), Policy: true},
	{Name: model.ArgExpires, Kind: Millis, Min: 1, Max: bourse.MaxDelay.Milliseconds(), Policy: true},
	{Name: model.ArgConsumerTimeout, Kind: Millis, Min: 1, Max: math.MaxInt64, Policy: true},
	{Name: model.ArgDeadLetterExchange, Kind: Text, Policy: true},
	{Name: model.ArgDeadLetterRoutingKey, Kind: Text, Policy: true},
	{Name: model.ArgDeliveryLimit, Min: math.MinInt64, Max: math.MaxInt32, Policy: true},
	{Name: model.ArgDelayedRetryType, Kind: Text, Policy: true, DelayedRetry: true},
	{Name: model.ArgDelayedRetryMin, Kind: Millis, Min: 1, Max: bourse.MaxDelay.Milliseconds(), Policy: true, DelayedRetry: true},
	{Name: model.ArgDelayedRetryMax, Kind: Millis, Min: 1, Max: bourse.MaxDelay.Milliseconds(), Policy: true, DelayedRetry: true},
	{Name: model.ArgMaxLength, Max: math.MaxInt64, Policy: true},
	{Name: model.ArgMaxLengthBytes, Max: math.MaxInt64, Policy: true},
	{Name: model.ArgOverflow, Kind: Text, Policy: true},
	{Name: model.ArgMaxPriority, Max: bourse.MaxPriorities - 1},
	{Name: model.ArgSingleActiveConsumer, Kind: Flag},
	{Name: model.ArgGroupConcurrency, Min: bourse.NoLimit, Max: bourse.MaxGroupConcurrency},
	{Name: model.ArgGroupRate, Min: 1, Max: bourse.MaxRate},
	{Name: model.ArgGroupRatePeriod, Kind: Millis, Min: 1, Max: bourse.MaxDelay.Milliseconds()},
})

// Named returns the entry of Known with that name, or the zero Argument.
func Named(name string) Argument { return find(Known, name) }

func find(all []Argument, name string) Argument {
	for _, a := range all {
		if a.Name == name {
			return a
		}
	}
	return Argument{}
}

// PolicyArguments returns the names of the arguments that a policy can set.
func PolicyArguments() (names []string) {
	for _, a := range Known {
		if a.Policy {
			names = append(names, a.Name)
		}
	}
	return names
}

// IsNumeric reports whether a has Min and Max.
func (a Argument) IsNumeric() bool { return a.Kind == Number || a.Kind == Millis }

// Ignores reports whether the argument counts as unknown if it has that value.
func (a Argument) Ignores(value any) bool {
	if a.Name == model.ArgDelayedRetryType {
		text, _ := value.(string)
		return text != "disabled" && !slices.Contains(delayingTypes, text)
	}
	return a.DelayedRetry && a.check(value) != ""
}

// check returns what is wrong with a value, or "".
func (a Argument) check(value any) string {
	switch a.Kind {
	case Number, Millis:
		if n, ok := value.(int64); !ok || n < a.Min || n > a.Max {
			return fmt.Sprintf("not an integer from %d to %d", a.Min, a.Max)
		}
	case Text:
		if _, ok := value.(string); !ok {
			return "not a string"
		}
	case Flag:
		if _, ok := value.(bool); !ok {
			return "not a boolean"
		}
	}
	return ""
}

// IsOverflow reports whether text is a value of x-overflow.
func IsOverflow(text string) bool {
	return text == "drop-head" || text == "reject-publish" || text == "reject-publish-dlx"
}
