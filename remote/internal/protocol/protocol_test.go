package protocol_test

// Goal: values and errors arrive as they were sent, other releases are understood, and no input makes a decoder panic or allocate much.

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/codec"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

func through[T any](t *testing.T, v T) T {
	got, err := codec.DecodeArguments[T](codec.Append(nil, v))
	require.NoError(t, err)
	return got
}

var fullMessage = model.Message{
	Exchange: "x", RoutingKey: "k", Mandatory: true, ID: "id", Priority: 3, Transient: true, GroupID: "\xff", TTL: model.NoWait,
	Timeout: time.Second, Delay: time.Minute, DeliverAt: time.Unix(1, 2), Timestamp: time.Unix(-3, 4), Body: []byte("body"),
	Headers:    map[string]any{"text": "t", "number": int64(-1), "bytes": []byte{0}, "float": 0.5},
	MaxRetries: model.NoRetry, Retry: &model.Backoff{Pauses: []time.Duration{0, time.Second}, Jitter: 0.5},
	Properties: []byte("properties"), MoreKeys: []string{"", "more"},
}

func TestValuesArrive(t *testing.T) {
	for field, value := range reflect.ValueOf(fullMessage).Fields() {
		require.False(t, value.IsZero(), "the fixed layout must carry Message.%s: add it here, and to a new kind of frame", field.Name)
	}
	stamp := model.Stamp{Sender: 1, Seq: 5, Floor: 3}
	r := wire.NewReader(protocol.AppendPublish(nil, 7, model.MessageID{Instance: 8, Number: 9, Stamp: &stamp}, &fullMessage,
		codec.EncodeHeaders(fullMessage.Headers)))
	require.EqualValues(t, 7, r.Uvarint())
	var m model.Message
	id, got := protocol.DecodePublish(&r, &m)
	require.NoError(t, r.Done())
	require.Equal(t, []any{model.MessageID{Instance: 8, Number: 9}, stamp, fullMessage}, []any{id, got, m})

	ds := protocol.Declarations{[]model.Declaration{
		route.Exchange{Name: "x"}, model.Settings{Name: "q", MaxRetries: -1}, route.Binding{Headers: fullMessage.Headers},
		model.Schedule{Message: fullMessage},
	}}
	require.Equal(t, ds, through(t, ds))
}

func TestErrorsArrive(t *testing.T) {
	var old error = &engine.FeatureError{Field: "Queue.Note", Feature: engine.FeatureSafeDefaults, Members: []uint64{3}}
	require.Equal(t, old, through(t, protocol.Content{Err: old}).Err)

	for _, s := range codec.Sentinels {
		require.True(t, s.Err == through(t, s.Err), s.Name) //nolint:errorlint // the identity is the point
	}
	invalid := engine.Invalid("f", "why")
	rejected := &backend.RejectedError{Refusals: []backend.Refusal{{Queue: "q", Err: backend.ErrQueueFull}}, Stored: 1}
	sent := errtext.Errorf("call: %w", errors.Join(&backend.AtomicError{Index: 2, Err: rejected}, invalid, context.Canceled))
	got := through(t, sent)
	require.EqualError(t, got, sent.Error())
	for _, s := range codec.Sentinels {
		require.Equal(t, errors.Is(sent, s.Err), errors.Is(got, s.Err), s.Name)
	}
	atomic, _ := errors.AsType[*backend.AtomicError](got)
	require.Equal(t, &backend.AtomicError{Index: 2, Err: rejected}, atomic)
	require.Equal(t, error(invalid), through[error](t, invalid))
	require.NoError(t, through[error](t, nil))
}

func TestFieldsOfAnotherRelease(t *testing.T) {
	type later struct {
		Option int
		Queue  string
	}
	require.Equal(t, codec.Append(nil, protocol.Queue{"q"}), codec.Append(nil, later{Queue: "q"}), "an option that is not used changes nothing")
	b := codec.Append(nil, later{Option: 1, Queue: "q"})
	_, err := codec.DecodeArguments[protocol.Queue](b)
	require.ErrorIs(t, err, protocol.ErrUnsupported)
	require.ErrorContains(t, err, `"Option"`)
	r := wire.NewReader(b)
	result, err := codec.Read[protocol.Queue](&r)
	require.NoError(t, err)
	require.Equal(t, protocol.Queue{"q"}, result)
}

func TestArgumentsCannotExpandWithoutBound(t *testing.T) {
	_, err := codec.DecodeArguments[protocol.Transaction](codec.Append(nil, protocol.Transaction{Messages: make([]model.Message, 100_000)}))
	require.ErrorIs(t, err, wire.ErrMalformed)
	many := protocol.Declarations{slices.Repeat([]model.Declaration{model.Settings{Name: "q"}}, 20_000)}
	require.Len(t, through(t, many).All, 20_000)
}

var rewrite = flag.Bool("rewrite", false, "add new calls and fields to testdata/schema.txt")

// describe adds a line for each field that can be reached from t, and returns the name of its encoding.
func describe(t *testing.T, of reflect.Type, lines map[string]bool) string {
	switch of {
	case reflect.TypeFor[time.Time](), reflect.TypeFor[model.Position](), reflect.TypeFor[map[string]any]():
		return of.String()
	case reflect.TypeFor[error]():
		return "error"
	case reflect.TypeFor[model.Declaration]():
		for i, d := range codec.DeclarationTypes {
			lines[fmt.Sprintf("declaration %d is %s", i, describe(t, d, lines))] = true
		}
		return "declaration"
	}
	switch of.Kind() { //nolint:exhaustive // the others are numbers and strings
	case reflect.Pointer:
		return "*" + describe(t, of.Elem(), lines)
	case reflect.Slice:
		return "[]" + describe(t, of.Elem(), lines)
	case reflect.Array:
		return fmt.Sprintf("[%d]%s", of.Len(), describe(t, of.Elem(), lines))
	case reflect.Map, reflect.Interface, reflect.Func, reflect.Chan:
		t.Fatalf("%v has no encoding", of)
	case reflect.Struct:
		if name := "struct " + of.String(); !lines[name] {
			lines[name] = true
			for f := range of.Fields() {
				if f.IsExported() {
					lines[fmt.Sprintf("%v.%s is %s", of, f.Name, describe(t, f.Type, lines))] = true
				} else {
					t.Errorf("the field %s of %v is not exported, and would be lost", f.Name, of)
				}
			}
		}
		return of.String()
	}
	return of.Kind().String()
}

// A released client or server relies on every line of the schema. Renaming a type is harmless: change its name in the file too.
func TestSchemaOnlyGrows(t *testing.T) {
	lines := map[string]bool{}
	for name, s := range protocol.Signatures {
		lines[fmt.Sprintf("call %s(%s) %s", name, describe(t, s[0], lines), describe(t, s[1], lines))] = true
	}
	for _, v := range []any{protocol.Hello{}, protocol.Welcome{}, protocol.Pong{}, protocol.End{}, protocol.Content{}, codec.ErrorValue{}} {
		describe(t, reflect.TypeOf(v), lines)
	}
	for _, s := range codec.Sentinels {
		lines["error "+s.Name] = true
	}
	maps.DeleteFunc(lines, func(line string, _ bool) bool { return strings.HasPrefix(line, "struct ") })
	const file = "testdata/schema.txt"
	released, err := os.ReadFile(file)
	require.NoError(t, err)
	for line := range strings.Lines(string(released)) {
		require.True(t, lines[strings.TrimSpace(line)], "other releases need: %s", line)
	}
	now := strings.Join(slices.Sorted(maps.Keys(lines)), "\n") + "\n"
	if *rewrite {
		require.NoError(t, os.WriteFile(file, []byte(now), 0o600))
	} else {
		require.Equal(t, now, strings.ReplaceAll(string(released), "\r", ""), "run this test with -rewrite")
	}
}

func TestFixedLayoutsStay(t *testing.T) {
	m := model.Message{RoutingKey: "q", TTL: 1, Body: []byte("b")}
	ticket := backend.Ticket{Tag: 1, Slot: 2, Overlay: true}
	settlement := backend.Settlement{Ticket: ticket, Verdict: model.SettleDone, Pause: 3, Note: "n", Result: new("r")}
	var all []string
	for _, b := range [][]byte{
		protocol.AppendPublish(nil, 1, model.MessageID{Instance: 2, Number: 3, Stamp: &model.Stamp{Sender: 4, Seq: 6, Floor: 5}}, &m, nil),
		protocol.AppendDelivery(nil, &backend.Delivery{Ticket: ticket, Deadline: 3, Recall: 4, Arrived: 5, Size: 6, Level: 7}, 8,
			protocol.Content{}, &m, nil),
		(&protocol.Command{Op: protocol.OpSettle, Consumer: 9, Settlement: settlement, Number: 4}).AppendTo(nil),
		(&protocol.State{Epoch: 1, Backlogs: [2]backend.Backlog{{Deliverable: 2, Unacked: 3, NoWait: true}}}).AppendTo(nil),
		protocol.Event{Consumer: 1, What: backend.OverlayAttached, Ticket: ticket, Why: backend.ByAbort}.AppendTo(nil),
		{
			byte(backend.Aborted), byte(backend.NotExtended), byte(backend.NotSettled), byte(backend.Withdrew),
			byte(backend.PrefetchUnknown), byte(backend.ByDeadline), byte(backend.ByCancel),
		},
	} {
		all = append(all, fmt.Sprintf("%x", b))
	}
	require.Equal(t, []string{
		"01020000000000000003040000000000000006010400000171000000020000ffdb8ff9ce0300ffdb8ff9ce030062",
		"0102010300000000000000040000000000000005000000000000000600000708000400000171000000020000ffdb8ff9ce0300ffdb8ff9ce030062",
		"020901020106000805016e00010172",
		"01000400060000000000010000000000000000000000",
		"010701020103",
		"00010204060102",
	}, all)
}

// These layouts came with cede82f7: the attempt in a settlement, and the queues in the answer to a publish.
func TestFixedLayoutsOfHistoriesStay(t *testing.T) {
	const settlement = "020901020000000001016e0000060c6572726f72ff00737461636b"
	want := protocol.Command{Op: protocol.OpSettle, Consumer: 9, Settlement: backend.Settlement{
		Ticket: backend.Ticket{Tag: 1, Slot: 2}, Verdict: model.SettleNack, Note: "n", Ran: 3, Failure: model.JoinFailure("error", "stack"),
	}}
	require.Equal(t, settlement, fmt.Sprintf("%x", want.AppendTo(nil)))
	var got protocol.Command
	require.NoError(t, got.Decode(want.AppendTo(nil)))
	require.Equal(t, want, got)

	answers := map[string]model.Acceptance{"\x01": {Duplicate: true}, "\x00\x02\xac\x02": {AddedTo: []model.QueueID{2, 300}}}
	for golden, want := range answers {
		require.Equal(t, golden, string(want.AppendTo(nil)))
		require.Equal(t, want, model.DecodeAcceptance([]byte(golden)))
	}
}
