package route

import (
	"cmp"
	"fmt"
	"strconv"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
)

// ExchangeKind says how an exchange chooses among its bindings.
type ExchangeKind uint8

const (
	Direct         ExchangeKind = iota // the binding key equals the routing key
	Fanout                             // every binding
	Topic                              // the binding key is a pattern of words with * and #
	HeadersMatch                       // the binding's Headers against the message's
	ConsistentHash                     // one target, chosen by a hash of the routing key
)

func (k ExchangeKind) String() string {
	names := [...]string{Direct: "direct", Fanout: "fanout", Topic: "topic", HeadersMatch: "headers", ConsistentHash: "consistent-hash"}
	if int(k) < len(names) {
		return names[k]
	}
	return "kind " + strconv.Itoa(int(k))
}

// Exchange receives published messages and routes them by its bindings, as bourse.Exchange describes it.
type Exchange struct {
	Name      string       // "" is the default exchange
	Kind      ExchangeKind // default Direct
	Alternate string       // the exchange that gets the messages that this one routes to no queue; need not exist

	AutoDelete bool   // it is removed with its last binding
	Internal   bool   // it takes no publishes, see Table.RouteKeys
	Transient  bool   // it is removed when a single process opens its log
	Note       string // never compared

	HashHeader   string // a ConsistentHash exchange hashes this header, and not the routing key
	HashProperty string // or this property
	Delayed      bool   // it holds the messages that have a DelayHeader, see delayed.go
}

// Binding leads from an exchange to a queue or to another exchange, as bourse.Binding describes it. Two bindings are the same if all
// fields but Note are equal once defaults are applied.
type Binding struct {
	Exchange    string
	Queue       string         // the target, if it is a queue
	Destination string         // the target, if it is an exchange
	Key         string         // matched against the routing key: a pattern for Topic; only Direct and Topic use it
	Headers     map[string]any // the criteria of a HeadersMatch exchange
	Weight      int            // the target's share at a ConsistentHash exchange: 1 (default) to MaxWeight; negative: no keys
	Note        string

	WeightFactor int // multiplies Weight; 0: 1
}

// Validate checks everything that does not depend on what else is declared.
func (d Exchange) Validate() *engine.InvalidError {
	if err := ValidateExchangeName("Exchange.Name", d.Name); err != nil {
		return err
	}
	if d.Kind > ConsistentHash {
		return engine.Invalid("Exchange.Kind", "is %d, which is not a valid exchange kind", d.Kind)
	}
	return cmp.Or(ValidateKey("Exchange.Alternate", d.Alternate), ValidateNote("Exchange.Note", d.Note), d.validateHash())
}

// Validate checks everything that does not depend on what else is declared. What depends on the kind of the exchange is checked when the
// binding is added.
func (d Binding) Validate() *engine.InvalidError {
	if err := ValidateExchangeName("Binding.Exchange", d.Exchange); err != nil {
		return err
	}
	switch {
	case d.Queue == "" && d.Destination == "":
		return engine.Invalid("Binding.Queue", "is empty: set either Queue or Destination")
	case d.Queue != "" && d.Destination != "":
		return engine.Invalid("Binding.Destination", "is set together with Queue: a binding has one target")
	case d.Weight > MaxWeight:
		return engine.Invalid("Binding.Weight", "is %d, the limit is %d", d.Weight, MaxWeight)
	case d.WeightFactor < 0 || d.WeightFactor > MaxWeightFactor:
		return engine.Invalid("Binding.WeightFactor", "is %d, want 0 to %d", d.WeightFactor, MaxWeightFactor)
	}
	var err *engine.InvalidError
	if d.Queue != "" {
		err = ValidateOwnName("Binding.Queue", d.Queue)
	} else {
		err = ValidateExchangeName("Binding.Destination", d.Destination)
	}
	return cmp.Or(err, ValidateKey("Binding.Key", d.Key), validateCriteria("Binding.Headers", d.Headers),
		ValidateNote("Binding.Note", d.Note))
}

// validateFor checks the fields that have a meaning only for some kinds of exchange. A field without a meaning is refused rather than
// ignored, because a caller that sets it expects an effect. Key is the exception, because it also tells bindings apart.
func (d Binding) validateFor(kind ExchangeKind) *engine.InvalidError {
	if len(d.Headers) > 0 && kind != HeadersMatch && (!kind.HasVariants() || !IsVariant(d.Headers)) {
		return engine.Invalid("Binding.Headers", "is set, but exchange %q is of kind %v", d.Exchange, kind)
	}
	if d.Weight != 0 && kind != ConsistentHash {
		return engine.Invalid("Binding.Weight", "is set, but exchange %q is of kind %v", d.Exchange, kind)
	}
	if d.WeightFactor != 0 && kind != ConsistentHash {
		return engine.Invalid("Binding.WeightFactor", "is set, but exchange %q is of kind %v", d.Exchange, kind)
	}
	return nil
}

// WithDefaults returns d with its defaults for a kind of exchange. Two declarations of the same binding are equal then.
func (d Binding) WithDefaults(kind ExchangeKind) Binding {
	if kind == ConsistentHash {
		d.Weight = max(cmp.Or(d.Weight, 1), -1)
	}
	if d.WeightFactor == 1 {
		d.WeightFactor = 0
	}
	return d
}

// Differences collects the fields in which a declaration differs from what exists.
type Differences []engine.FieldDiff

// Add adds a field if its values differ.
func (f *Differences) Add(field, have, want string) {
	if have != want {
		*f = append(*f, engine.FieldDiff{Field: field, Have: have, Want: want})
	}
}

// Precondition returns a *PreconditionError with all differences, or nil if there are none.
func (f Differences) Precondition(object string) error {
	if len(f) == 0 {
		return nil
	}
	return &engine.PreconditionError{Object: object, Fields: f}
}

// Compare returns a *PreconditionError with every field in which the existing exchange have differs from d, or nil if none does.
func (d Exchange) Compare(have Exchange) error {
	var f Differences
	f.Add("Kind", have.Kind.String(), d.Kind.String())
	f.Add("Alternate", strconv.Quote(have.Alternate), strconv.Quote(d.Alternate))
	f.Add("AutoDelete", strconv.FormatBool(have.AutoDelete), strconv.FormatBool(d.AutoDelete))
	f.Add("Internal", strconv.FormatBool(have.Internal), strconv.FormatBool(d.Internal))
	f.Add("Transient", strconv.FormatBool(have.Transient), strconv.FormatBool(d.Transient))
	d.compareHashAndDelay(have, &f)
	return f.Precondition(d.Title())
}

// needsAMQP reports whether d has a field that came with machine.RulesAMQP.
func (d Exchange) needsAMQP() bool { return d.AutoDelete || d.Internal || d.Transient || d.Note != "" }

// Identity appends the bytes that distinguish d from other bindings of an exchange of that kind.
func (d Binding) Identity(dst []byte, kind ExchangeKind) []byte {
	d.Note = ""
	return d.WithDefaults(kind).AppendTo(dst)
}

// Title names the declaration in errors.
func (d Exchange) Title() string { return fmt.Sprintf("exchange %q", d.Name) }

// Title names the declaration in errors.
func (d Binding) Title() string {
	return fmt.Sprintf("binding of exchange %q to %q", d.Exchange, cmp.Or(d.Queue, d.Destination))
}

// AppendTo appends name, kind and alternate. If any other field is set, those fields come first, after an empty string. That is
// unambiguous, because no encoded exchange has an empty name. The fields of extendedrouting.go follow them, after another empty string.
func (d Exchange) AppendTo(dst []byte) []byte {
	if d.needsAMQP() || d.HashOrDelayField() != "" {
		dst = wire.AppendBool(wire.AppendBool(wire.AppendBool(wire.AppendString(dst, ""), d.AutoDelete), d.Internal), d.Transient)
		dst = wire.AppendString(dst, d.Note)
	}
	if d.HashOrDelayField() != "" {
		dst = wire.AppendString(wire.AppendString(wire.AppendString(dst, ""), d.HashHeader), d.HashProperty)
		dst = wire.AppendBool(dst, d.Delayed)
	}
	dst = wire.AppendString(dst, d.Name)
	dst = append(dst, byte(d.Kind))
	return wire.AppendString(dst, d.Alternate)
}

// DecodeExchange reads what Exchange.AppendTo wrote. It does not validate the values.
func DecodeExchange(r *wire.Reader) (d Exchange) {
	d.Name = r.String()
	if d.Name == "" {
		d.AutoDelete = r.Bool()
		d.Internal = r.Bool()
		d.Transient = r.Bool()
		d.Note = r.String()
		d.Name = r.String()
		if d.Name != "" && !d.needsAMQP() {
			r.Fail()
		}
	}
	if d.Name == "" {
		d.HashHeader = r.String()
		d.HashProperty = r.String()
		d.Delayed = r.Bool()
		d.Name = r.String()
		if d.HashOrDelayField() == "" {
			r.Fail()
		}
	}
	d.Kind = ExchangeKind(r.Byte())
	d.Alternate = r.String()
	return d
}

// AppendTo appends the fields in the order of the struct. Note and WeightFactor come first, as in Exchange.AppendTo.
func (d Binding) AppendTo(dst []byte) []byte {
	return appendBinding(dst, &d, AppendHeaders(nil, d.Headers))
}

// appendBinding is Binding.AppendTo for headers that are encoded already.
func appendBinding[H string | []byte](dst []byte, d *Binding, headers H) []byte {
	if d.Note != "" || d.WeightFactor != 0 {
		dst = wire.AppendString(wire.AppendString(dst, ""), d.Note)
	}
	if d.WeightFactor != 0 {
		dst = wire.AppendVarint(wire.AppendString(dst, ""), int64(d.WeightFactor))
	}
	dst = wire.AppendString(dst, d.Exchange)
	dst = wire.AppendString(dst, d.Queue)
	dst = wire.AppendString(dst, d.Destination)
	dst = wire.AppendString(dst, d.Key)
	dst = append(wire.AppendUvarint(dst, uint64(len(headers))), headers...)
	return wire.AppendVarint(dst, int64(d.Weight))
}

// DecodeBinding reads what Binding.AppendTo wrote. It does not validate the values.
func DecodeBinding(r *wire.Reader) (d Binding) {
	d.Exchange = r.String()
	if d.Exchange == "" {
		d.Note = r.String()
		d.Exchange = r.String()
		if d.Exchange != "" && d.Note == "" {
			r.Fail()
		}
	}
	if d.Exchange == "" {
		d.WeightFactor = r.Int()
		d.Exchange = r.String()
		if d.WeightFactor == 0 {
			r.Fail()
		}
	}
	d.Queue = r.String()
	d.Destination = r.String()
	d.Key = r.String()
	h, err := DecodeHeaders(r.Bytes())
	if err != nil {
		r.Fail()
	}
	d.Weight = r.Int()
	d.Headers = h
	return d
}
