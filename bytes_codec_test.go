package bourse

import (
	"bytes"
	"context"
	"encoding"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"reflect"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/storage"
)

// viaBytes encodes v and returns what decoding gives. It panics if v holds something that cannot cross a connection: a func, a channel or
// an unexported field. Unlike encoding/gob it keeps nil and empty apart, and needs no list of the types in interfaces.
func viaBytes[T any](v T) (out T) {
	var c byteCodec
	c.encode(reflect.ValueOf(&v).Elem())
	c.decode(reflect.ValueOf(&out).Elem())
	return out
}

// resultViaBytes is viaBytes for the two results of a call.
func resultViaBytes[T, U any](v T, u U) (T, U) { return viaBytes(v), viaBytes(u) }

// sentinels are the errors that keep their identity. Of any other error the text and the wrapped errors arrive, and the type too if all
// its fields are exported.
var sentinels = []error{
	ErrClosed, ErrInvalid, ErrNotFound, ErrNotWaiting, ErrNoExchange, ErrUnroutable, ErrPrecondition, ErrInUse, ErrLocked, ErrNotEmpty,
	ErrEmpty, ErrHeldBack, ErrQueueFull, ErrMemoryFull, ErrQueueGone, ErrUnknownDelivery, ErrStaleDelivery, ErrAborted, ErrUnknownKind,
	ErrAutoAck, ErrTooMany, ErrDirInUse, ErrForeignDir, ErrNotAtomic, ErrNotLeader, ErrOldMember, ErrStorage, ErrDiskFull,
	ErrUnknownOutcome, ErrNoQuorum,
	backend.ErrUnreadable, backend.ErrCutOff, backend.ErrNoInbox,
	context.Canceled, context.DeadlineExceeded, fs.ErrExist, fs.ErrNotExist,
	storage.ErrDiskFull, storage.ErrFailed, storage.ErrNoDescriptor,
}

// sentinelNumber stands for one of sentinels in an encoding.
type sentinelNumber int

// copiedError stands for an error whose type cannot be encoded.
type copiedError struct {
	Text    string
	Wrapped []error
}

func (e *copiedError) Error() string   { return e.Text }
func (e *copiedError) Unwrap() []error { return e.Wrapped }

// encodable returns the value that is encoded for err.
func encodable(err error) any {
	t := reflect.TypeOf(err)
	if t.Comparable() {
		if i := slices.Index(sentinels, err); i >= 0 {
			return sentinelNumber(i)
		}
	}
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	private := func(f reflect.StructField) bool { return !f.IsExported() }
	if t.Kind() != reflect.Struct || !slices.ContainsFunc(reflect.VisibleFields(t), private) {
		return err
	}
	copied := &copiedError{Text: err.Error()}
	if many, ok := err.(interface{ Unwrap() []error }); ok {
		copied.Wrapped = slices.Clone(many.Unwrap())
	} else if one := errors.Unwrap(err); one != nil {
		copied.Wrapped = []error{one}
	}
	if matcher, ok := err.(interface{ Is(error) bool }); ok {
		for _, s := range sentinels {
			if matcher.Is(s) {
				copied.Wrapped = append(copied.Wrapped, s)
			}
		}
	}
	return copied
}

// knownByName has the types and time zones that were encoded. Both ends of a connection would have them compiled in.
var knownByName sync.Map

// byteCodec encodes values into its buffer, and decodes them from it.
type byteCodec struct{ bytes.Buffer }

func (c *byteCodec) putNumber(n uint64) { c.Write(binary.AppendUvarint(c.AvailableBuffer(), n)) }

func (c *byteCodec) number() uint64 {
	n, err := binary.ReadUvarint(c)
	if err != nil {
		panic(err)
	}
	return n
}

func (c *byteCodec) putText(s string) {
	c.putNumber(uint64(len(s)))
	c.WriteString(s)
}

func (c *byteCodec) text() string { return string(c.Next(int(c.number()))) }

func (c *byteCodec) putFlag(set bool) bool {
	if set {
		c.putNumber(1)
	} else {
		c.putNumber(0)
	}
	return set
}

func (c *byteCodec) flag() bool { return c.number() == 1 }

func (c *byteCodec) putKnown(typeOrZone any) {
	name := fmt.Sprintf("%p", typeOrZone)
	knownByName.LoadOrStore(name, typeOrZone)
	c.putText(name)
}

func (c *byteCodec) known() any {
	v, _ := knownByName.Load(c.text())
	return v
}

var (
	timeType        = reflect.TypeFor[time.Time]()
	unmarshalerType = reflect.TypeFor[encoding.BinaryUnmarshaler]()

	// partlyPrivate are the types whose unexported fields are left out, because only their machine reads them.
	partlyPrivate = []reflect.Type{reflect.TypeFor[machine.Entry](), reflect.TypeFor[machine.Counters]()}
)

func (c *byteCodec) encode(v reflect.Value) {
	switch t, kind := v.Type(), v.Kind(); {
	case t == timeType:
		at := v.Interface().(time.Time)
		c.putNumber(uint64(at.Unix()))
		c.putNumber(uint64(at.Nanosecond()))
		c.putKnown(at.Location())
	case reflect.PointerTo(t).Implements(unmarshalerType):
		b, err := v.Interface().(encoding.BinaryMarshaler).MarshalBinary()
		if err != nil {
			panic(err)
		}
		c.putText(string(b))
	case kind == reflect.Bool:
		c.putFlag(v.Bool())
	case v.CanInt():
		c.putNumber(uint64(v.Int()))
	case v.CanUint():
		c.putNumber(v.Uint())
	case v.CanFloat():
		c.putNumber(math.Float64bits(v.Float()))
	case kind == reflect.String:
		c.putText(v.String())
	case kind == reflect.Array:
		c.each(v, c.encode)
	case kind == reflect.Struct:
		for field, value := range v.Fields() {
			if field.IsExported() {
				c.encode(value)
			} else if !slices.Contains(partlyPrivate, t) {
				panic(fmt.Sprintf("%v has the unexported field %s", t, field.Name))
			}
		}
	case c.putFlag(!v.IsNil()):
		c.encodeReference(v)
	}
}

func (c *byteCodec) encodeReference(v reflect.Value) {
	switch v.Kind() {
	case reflect.Pointer:
		c.encode(v.Elem())
	case reflect.Interface:
		inner := v.Interface()
		if err, ok := inner.(error); ok {
			inner = encodable(err)
		}
		c.putKnown(reflect.TypeOf(inner))
		c.encode(reflect.ValueOf(inner))
	case reflect.Slice:
		if c.putNumber(uint64(v.Len())); v.Type().Elem().Kind() == reflect.Uint8 {
			c.Write(v.Bytes())
		} else {
			c.each(v, c.encode)
		}
	case reflect.Map:
		c.putNumber(uint64(v.Len()))
		for key, value := range v.Seq2() {
			c.encode(key)
			c.encode(value)
		}
	default:
		panic(fmt.Sprintf("a %v cannot be encoded", v.Type()))
	}
}

func (c *byteCodec) each(list reflect.Value, do func(reflect.Value)) {
	for i := range list.Len() {
		do(list.Index(i))
	}
}

func (c *byteCodec) decode(v reflect.Value) {
	switch t, kind := v.Type(), v.Kind(); {
	case t == timeType:
		v.Set(reflect.ValueOf(time.Unix(int64(c.number()), int64(c.number())).In(c.known().(*time.Location))))
	case reflect.PointerTo(t).Implements(unmarshalerType):
		if err := v.Addr().Interface().(encoding.BinaryUnmarshaler).UnmarshalBinary([]byte(c.text())); err != nil {
			panic(err)
		}
	case kind == reflect.Bool:
		v.SetBool(c.flag())
	case v.CanInt():
		v.SetInt(int64(c.number()))
	case v.CanUint():
		v.SetUint(c.number())
	case v.CanFloat():
		v.SetFloat(math.Float64frombits(c.number()))
	case kind == reflect.String:
		v.SetString(c.text())
	case kind == reflect.Array:
		c.each(v, c.decode)
	case kind == reflect.Struct:
		for field, value := range v.Fields() {
			if field.IsExported() {
				c.decode(value)
			}
		}
	case c.flag():
		c.decodeReference(v)
	}
}

func (c *byteCodec) decodeReference(v reflect.Value) {
	switch t := v.Type(); t.Kind() {
	case reflect.Pointer:
		v.Set(c.decodeNew(t.Elem()).Addr())
	case reflect.Interface:
		inner := c.decodeNew(c.known().(reflect.Type))
		if n, ok := inner.Interface().(sentinelNumber); ok {
			inner = reflect.ValueOf(sentinels[n])
		}
		v.Set(inner)
	case reflect.Slice:
		n := int(c.number())
		if v.Set(reflect.MakeSlice(t, n, n)); t.Elem().Kind() == reflect.Uint8 {
			copy(v.Bytes(), c.Next(n))
		} else {
			c.each(v, c.decode)
		}
	default:
		v.Set(reflect.MakeMap(t))
		for range c.number() {
			v.SetMapIndex(c.decodeNew(t.Key()), c.decodeNew(t.Elem()))
		}
	}
}

func (c *byteCodec) decodeNew(t reflect.Type) reflect.Value {
	v := reflect.New(t).Elem()
	c.decode(v)
	return v
}

// Goal: the second implementation proves something: values arrive equal, share no memory, and what cannot be encoded is noticed.
func TestViaBytes(t *testing.T) {
	at := time.Unix(1, 2).In(time.FixedZone("east", 3600))
	sent := []Message{{}, {Body: []byte{}, Headers: map[string]any{}}, {
		Body: []byte("body"), Timestamp: at, TTL: NoWait,
		Headers: map[string]any{"a": int8(-1), "b": 0.5, "c": at, "d": []byte{1}, "e": nil},
	}}
	got := viaBytes(sent)
	require.Equal(t, sent, got)
	require.NotSame(t, &sent[2].Body[0], &got[2].Body[0])

	private := errors.New("private")
	err := errorf("call: %w", errors.Join(ErrQueueFull, private, &InvalidError{Field: "f"}))
	arrived := viaBytes(err)
	require.EqualError(t, arrived, err.Error())
	require.ErrorIs(t, arrived, ErrQueueFull)
	require.NotErrorIs(t, arrived, private)
	invalid, _ := errors.AsType[*InvalidError](arrived)
	require.Equal(t, &InvalidError{Field: "f"}, invalid)
	require.NoError(t, viaBytes[error](nil))

	require.Panics(t, func() { viaBytes(func() {}) })
	require.Panics(t, func() { viaBytes(Locator{}) })
}
