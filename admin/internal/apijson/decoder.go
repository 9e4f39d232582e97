package apijson

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apierror"
)

// MaxMessageRequestBytes limits a request that carries a message, and each string in a field that is tagged size:"request". It is enough
// for bourse.DefaultBodyBytes in Base64.
const MaxMessageRequestBytes = 32 << 20

// Bounds on the parts of a request. They are enforced while it is read, so that its decoded form is never much larger than its text.
// They leave room above the limits of the broker, whose errors are more specific.
const (
	maxStringBytes = 2 * bourse.MaxHeaderBytes // except in fields that are tagged size:"request"
	maxKeyBytes    = 4 * bourse.MaxNameBytes
	maxMapEntries  = 2 * bourse.MaxHeaders
	maxListEntries = 10_000
)

// decoder fills a struct from a request body. Unlike encoding/json it drops nothing: an unknown or repeated key is an error, and null
// resets a field. Fields that the body does not name keep their values.
type decoder struct {
	scanner
	nulls []string // the fields that were null
}

// Decoded says what a body held, beyond its values.
type Decoded struct {
	Present bool     // there was a body
	Nulls   []string // the fields that were null, such as retry.min_ms
}

// Decode reads a JSON object, or nothing, from r into the struct that v points to. After an error, r must keep returning that error.
// The error of Decode is or wraps an *apierror.Error.
func Decode(r io.Reader, v any) (Decoded, error) {
	d := decoder{scanner: scanner{in: bufio.NewReader(r)}}
	present, err := d.document(reflect.ValueOf(v).Elem())
	return Decoded{present, d.nulls}, err
}

func (d *decoder) document(v reflect.Value) (present bool, err error) {
	switch start, _ := d.in.Peek(3); { // A read error is returned again below.
	case string(start) == "\uFEFF":
		d.skip(len(start))
	case bytes.HasPrefix(start, []byte("\xff\xfe")), bytes.HasPrefix(start, []byte("\xfe\xff")), bytes.IndexByte(start, 0) >= 0:
		return true, apierror.Invalid("request", "is UTF-16 or binary, want JSON in UTF-8")
	}
	switch c, err := d.peek(); {
	case errors.Is(err, io.EOF):
		return false, nil
	case err != nil:
		return true, readError(err)
	case c != '{':
		return true, apierror.Invalid("request", "is not a JSON object")
	}
	if err := d.value(v, "", maxStringBytes); err != nil {
		return true, err
	}
	switch _, err := d.peek(); {
	case err == nil:
		return true, apierror.Invalid("request", "has trailing data after its JSON object")
	case !errors.Is(err, io.EOF):
		return true, readError(err)
	}
	return true, nil
}

// value reads the next value into v. Recursion follows the type of v, so the input cannot deepen it.
func (d *decoder) value(v reflect.Value, field string, maxText int) error {
	c, err := d.peek()
	if err != nil {
		return readError(err)
	}
	var literal string
	if c != '{' && c != '[' && c != '"' {
		literal, err = d.literal(field)
		if err != nil {
			return err
		}
	} else {
		d.skip(1)
	}
	if literal == "null" {
		d.nulls = append(d.nulls, field)
		v.SetZero()
		return nil
	}
	if v.Kind() == reflect.Pointer {
		if v.IsNil() {
			v.Set(reflect.New(v.Type().Elem()))
		}
		v = v.Elem()
	}
	switch {
	case literal != "":
		return setLiteral(v, field, literal)
	case c == '"':
		text, err := d.text(field, maxText)
		if err != nil {
			return err
		}
		return setText(v, field, text)
	case c == '[' && v.Kind() == reflect.Slice:
		return d.list(v, field, maxText)
	case c == '[':
		return mistyped(v, field, "array")
	case v.Kind() == reflect.Map:
		return d.entries(v, field)
	case v.Kind() == reflect.Struct && v.Type() != reflect.TypeFor[Time]():
		return d.fields(v, field)
	}
	return mistyped(v, field, "object")
}

// sequence calls element for each element of an array or object whose opening bracket has been consumed.
func (d *decoder) sequence(end byte, element func() error) error {
	if d.accept(end) {
		return nil
	}
	for {
		if err := element(); err != nil || d.accept(end) {
			return err
		}
		if !d.accept(',') {
			return d.unexpected("a comma or " + string(end))
		}
	}
}

// members calls member with each key of an object. member reads the value.
func (d *decoder) members(member func(key string, repeated bool) error) error {
	var seen []string
	return d.sequence('}', func() error {
		if !d.accept('"') {
			return d.unexpected("a key in double quotes")
		}
		key, err := d.text("request", maxKeyBytes)
		if err != nil {
			return err
		}
		if !d.accept(':') {
			return d.unexpected("a colon")
		}
		repeated := slices.Contains(seen, key)
		seen = append(seen, key)
		return member(key, repeated)
	})
}

// UnknownFieldError is the error for a key that the struct does not have.
type UnknownFieldError struct{ error }

func (e UnknownFieldError) Unwrap() error { return e.error }

// fields reads an object into a struct. Like encoding/json it ignores the case of keys, so that a Go client may send a struct without tags.
func (d *decoder) fields(v reflect.Value, of string) error {
	var given []string
	fields := reflect.VisibleFields(v.Type()) // with those of embedded structs
	return d.members(func(key string, _ bool) error {
		for _, f := range fields {
			name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			if name == "" || !strings.EqualFold(name, key) {
				continue
			}
			field := strings.TrimPrefix(of+"."+name, ".")
			if slices.Contains(given, name) {
				return apierror.Invalid(field, "is given twice")
			}
			given = append(given, name)
			member := v.FieldByIndex(f.Index)
			if f.Tag.Get("size") == "request" {
				return d.value(member, field, MaxMessageRequestBytes)
			}
			return d.value(member, field, maxStringBytes)
		}
		return UnknownFieldError{apierror.Invalid(strings.TrimPrefix(of+"."+key, "."), "is not a field of this request")}
	})
}

// entries reads headers or header_types, the only maps in requests.
func (d *decoder) entries(v reflect.Value, field string) error {
	v.Set(reflect.MakeMap(v.Type()))
	return d.members(func(key string, repeated bool) error {
		entry := reflect.New(v.Type().Elem()).Elem()
		switch c, _ := d.peek(); { // A read error is returned again by value.
		case repeated:
			return apierror.Invalid(field, "has %.255q twice", key)
		case v.Len() == maxMapEntries:
			return apierror.Invalid(field, "has more than %d entries", bourse.MaxHeaders)
		case c == '[' || c == '{':
			return apierror.Invalid(field, "has an array or an object for %.255q, want %s", key, wantedJSON(entry.Type()))
		case c == 'n' && entry.Kind() != reflect.Interface:
			return apierror.Invalid(field, "has null for %.255q, want %s", key, wantedJSON(entry.Type()))
		}
		nulls := d.nulls // A null entry does not make the field itself null.
		err := d.value(entry, field, maxStringBytes)
		d.nulls = nulls
		v.SetMapIndex(reflect.ValueOf(key), entry)
		return err
	})
}

func (d *decoder) list(v reflect.Value, field string, maxText int) error {
	v.Set(reflect.MakeSlice(v.Type(), 0, 0))
	return d.sequence(']', func() error {
		entry := reflect.New(v.Type().Elem()).Elem()
		switch c, _ := d.peek(); { // A read error is returned again by value.
		case v.Len() == maxListEntries:
			return apierror.Invalid(field, "has more than %d entries", maxListEntries)
		case c == 'n':
			return apierror.Invalid(field, "has null as an entry, want %s", wantedJSON(entry.Type()))
		}
		err := d.value(entry, field, maxText)
		v.Set(reflect.Append(v, entry))
		return err
	})
}

func setText(v reflect.Value, field, text string) error {
	switch target := v.Addr().Interface().(type) {
	case *string:
		*target = text
	case *any:
		*target = text
	case *Millis:
		d, err := ParseDuration(text)
		if err != nil || d < 0 {
			return mistyped(v, field, "string "+strconv.Quote(text))
		}
		*target = Millis(d)
	case *Time:
		t, err := parseTime(text)
		if err != nil {
			return mistyped(v, field, "string "+strconv.Quote(text))
		}
		*target = Time(t)
	default:
		return mistyped(v, field, "string")
	}
	return nil
}

// setLiteral stores a number, true or false.
func setLiteral(v reflect.Value, field, literal string) error {
	isBool, ok := literal == "true" || literal == "false", false
	switch target := v.Addr().Interface().(type) {
	case *any:
		*target = json.Number(literal)
		ok = true
		if isBool {
			*target = literal == "true"
		}
	case *Millis:
		d, valid := ParseMillis(literal)
		*target = Millis(d)
		ok = valid
	case *float64:
		var err error
		*target, err = parseExactFloat(literal)
		if err != nil && !isBool {
			return apierror.Invalid(field, "is not usable: %v", err)
		}
		ok = !isBool
	case *bool, *int, *int64, *uint8:
		ok = json.Unmarshal([]byte(literal), target) == nil
	}
	switch {
	case ok:
		return nil
	case isBool:
		return mistyped(v, field, "bool")
	}
	return mistyped(v, field, "number "+literal)
}

func mistyped(v reflect.Value, field, found string) error {
	return apierror.Invalid(field, "is a JSON %.60s, want %s", found, wantedJSON(v.Type()))
}

// wantedJSON describes the JSON values that fit t.
func wantedJSON(t reflect.Type) string {
	switch kind := t.Kind(); {
	case t == reflect.TypeFor[Millis]():
		return `a number of milliseconds from 0, or a duration with its unit, such as "90s", "1h30m" or "7d"`
	case t == reflect.TypeFor[Time]():
		return "a time such as 2030-01-31T08:00:00Z"
	case kind == reflect.Uint8:
		return "a whole number from 0 to 255"
	case kind == reflect.Int, kind == reflect.Int64:
		return "a whole number"
	case kind == reflect.Float64:
		return "a number"
	case kind == reflect.Bool:
		return "true or false"
	case kind == reflect.String:
		return "a string"
	case kind == reflect.Slice:
		return "an array"
	case kind == reflect.Interface:
		return "a string, a number, true or false"
	}
	return "an object"
}
