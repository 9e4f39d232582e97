package cli

import (
	"errors"
	"flag"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse/admin"
)

// Flag declares an option of a Command.
type Flag struct {
	Name string
	Arg  string // the placeholder for the value, such as FILE; empty for a bool
	// Default also gives the type: string, bool, int, int64, uint64, time.Duration or repeated.
	Default any
	// Usage is one line. The help adds a default other than zero, unless Usage has the word "default".
	Usage string

	fromEnvironment bool
	parameter       string // of a filter: its name in the API, if that is not Name
}

// WithVariables joins lists of options, and lets each option come from its environment variable.
func WithVariables(lists ...[]Flag) []Flag {
	flags := slices.Concat(lists...)
	for i := range flags {
		flags[i].fromEnvironment = true
	}
	return flags
}

// define adds the options that the call does not have yet.
func (c *call) define(flags []Flag) {
	for _, f := range flags {
		if c.flags.Lookup(f.Name) != nil {
			continue
		}
		switch value := f.Default.(type) {
		case string:
			c.flags.String(f.Name, value, f.Usage)
		case int:
			c.flags.Int(f.Name, value, f.Usage)
		case int64:
			c.flags.Int64(f.Name, value, f.Usage)
		case uint64:
			c.flags.Uint64(f.Name, value, f.Usage)
		case bool:
			c.flags.Bool(f.Name, value, f.Usage)
		case time.Duration:
			c.flags.Duration(f.Name, value, f.Usage)
		case repeated:
			c.flags.Var(&value, f.Name, f.Usage)
		default:
			panic(fmt.Sprintf("cli: -%s of %s has the unsupported type %T", f.Name, c.name, value))
		}
		if f.fromEnvironment {
			c.environment.options = append(c.environment.options, f.Name)
		}
	}
}

// option returns the value of a parsed option. It panics unless the command has declared that option with the type T.
func option[T any](c *call, name string) T {
	if f := c.flags.Lookup(name); f != nil {
		var value any = f.Value
		if getter, ok := value.(flag.Getter); ok {
			value = getter.Get()
		}
		if typed, ok := value.(T); ok {
			return typed
		}
	}
	panic(fmt.Sprintf("cli: %s has no option -%s of type %T", c.name, name, *new(T)))
}

// repeated is the value of an option that may be given several times.
type repeated struct {
	convert func(string) (string, error) // validates each value; may be nil
	values  []string
}

func (r *repeated) String() string { return strings.Join(r.values, " ") }

func (r *repeated) Set(text string) (err error) {
	if r.convert != nil {
		text, err = r.convert(text)
	}
	r.values = append(r.values, text)
	return err
}

// values returns all values of a repeated option.
func (c *call) values(name string) []string { return option[*repeated](c, name).values }

// strictValue corrects three habits of package flag: the last of two values silently wins, 010 is octal, and a duration has no days.
type strictValue struct {
	flag.Getter
	given *string // the first value
}

var leadingZeros = regexp.MustCompile(`^([+-]?)0+(\d)`)

func (v *strictValue) Set(text string) error {
	switch v.Get().(type) {
	case time.Duration:
		d, err := admin.ParseDuration(text)
		if err != nil {
			return err
		}
		text = d.String()
	case int, int64, uint64:
		text = leadingZeros.ReplaceAllString(text, "$1$2")
	}
	if v.given != nil && *v.given != text {
		return errors.New("the option is given twice, and takes one value")
	}
	v.given = &text
	return v.Getter.Set(text)
}

func (v *strictValue) IsBoolFlag() bool {
	_, is := v.Get().(bool)
	return is
}

func (v *strictValue) String() string {
	if v.Getter == nil { // package flag calls it on a zero value
		return ""
	}
	return v.Getter.String()
}

// makeStrict wraps the options that take one value in strictValue. A repeated option is no Getter.
func makeStrict(flags *flag.FlagSet) {
	flags.VisitAll(func(f *flag.Flag) {
		if getter, ok := f.Value.(flag.Getter); ok {
			f.Value = &strictValue{Getter: getter}
		}
	})
}

// milliseconds formats a non-negative duration for the API. It avoids float64, which would round long durations.
func milliseconds(d time.Duration) string {
	return strings.TrimSuffix(strings.TrimRight(fmt.Sprintf("%d.%06d", d/time.Millisecond, d%time.Millisecond), "0"), ".")
}
