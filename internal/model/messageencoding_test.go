package model

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/wire"
)

// Goal: a message comes out of a command as it went in, and what a receiver does to it cannot reach
// anything else. Method: round trips of drawn messages through an enqueue and a move.

// envelopeOf is the message in a command. What FindPlain finds is the same.
func envelopeOf(cmd []byte) (m Envelope, err error) {
	err = m.Find(cmd)
	var plain Envelope
	if plain.FindPlain(cmd) {
		invariant.Check(err == nil && reflect.DeepEqual(m, plain), "a plain message is %v, and %v by itself", m, plain)
	} else {
		invariant.Check(reflect.DeepEqual(plain, Envelope{}), "found a part of a message that is not plain: %v", plain)
	}
	return m, err
}

func drawMessage(t *rapid.T) Message {
	m := Message{
		ID: rapid.StringN(0, 40, 255).Draw(t, "id"), Exchange: rapid.StringN(0, 10, 255).Draw(t, "exchange"),
		RoutingKey: rapid.StringN(0, 30, 255).Draw(t, "key"), Priority: rapid.Uint8().Draw(t, "priority"),
		Body: rapid.SliceOfN(rapid.Byte(), 0, 200).Draw(t, "body"),
	}
	if rapid.Bool().Draw(t, "with group") {
		m.GroupID = rapid.StringN(1, 20, route.MaxNameBytes).Draw(t, "group")
	}
	if rapid.Bool().Draw(t, "with timestamp") {
		m.Timestamp = time.Unix(0, rapid.Int64().Draw(t, "timestamp"))
	}
	if n := rapid.IntRange(0, 4).Draw(t, "headers"); n > 0 {
		m.Headers = map[string]any{}
		for range n {
			m.Headers[rapid.StringMatching(`[a-zé.-]{1,8}`).Draw(t, "name")] = rapid.OneOf(
				rapid.String().AsAny(), rapid.Bool().AsAny(), rapid.Int64().AsAny(), rapid.SliceOf(rapid.Byte()).AsAny(),
			).Draw(t, "value")
		}
	}
	return m
}

func TestEnvelopeRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want, deaths := drawMessage(t), drawHistory(t)
		if rapid.Bool().Draw(t, "plain") {
			want = Message{Exchange: want.Exchange, RoutingKey: want.RoutingKey, Priority: want.Priority, Body: want.Body}
		}
		made := MessageID{Instance: rapid.Uint64().Draw(t, "instance"), Number: rapid.Uint64().Draw(t, "number")}
		var cmd []byte
		if rapid.Bool().Draw(t, "move") {
			cmd = AppendMove(nil, 5, 3, 1<<40)
		} else {
			cmd = AppendHeader(nil, CmdEnqueue, 5)
		}
		cmd = AppendTargets(cmd, []QueueID{1, 300, 7}[:rapid.IntRange(0, 3).Draw(t, "targets")])
		cmd = AppendMessage(cmd, &want, made, deaths)

		env, err := envelopeOf(cmd)
		require.NoError(t, err)
		var got Message
		require.NoError(t, env.Message(cmd, &got))
		history, err := DecodeDeaths(env.Deaths)
		require.NoError(t, err)
		require.Equal(t, deaths, append([]Death{}, history...))

		if want.ID == "" {
			require.Len(t, got.ID, 2*GeneratedIDBytes)
			require.Equal(t, got.ID, madeIDText(made))
			want.ID = got.ID
		}
		require.True(t, want.Timestamp.Equal(got.Timestamp))
		want.Timestamp = time.Time{}
		got.Timestamp = time.Time{}
		require.Equal(t, string(want.Body), string(got.Body))
		require.Equal(t, len(got.Body), cap(got.Body), "a body can grow into what lies behind")
		want.Body = nil
		got.Body = nil
		require.Equal(t, want, got)
	})
}

// madeIDText is the id as users see it: 16 bytes, little endian, in hexadecimal.
func madeIDText(id MessageID) string {
	const digits = "0123456789abcdef"
	text := ""
	for _, b := range wire.AppendUint64(wire.AppendUint64(nil, id.Instance), id.Number) {
		text += string(digits[b>>4]) + string(digits[b&15])
	}
	return text
}

// What a receiver does to a body reaches neither the strings of the message nor its id, which lies behind the body.
func TestEnvelopeOwnership(t *testing.T) {
	cmd := AppendTargets(AppendHeader(nil, CmdEnqueue, 1), []QueueID{1})
	cmd = AppendMessage(cmd, &Message{Exchange: "ex", RoutingKey: "key", Body: []byte("body")}, MessageID{Instance: 1, Number: 2}, nil)
	room := append(make([]byte, 0, len(cmd)+MessageRoom), cmd...)
	env, err := envelopeOf(room)
	require.NoError(t, err)
	var m Message
	require.NoError(t, env.Message(room, &m))
	m.Body[0] = 'x'
	_ = append(m.Body[:0], "12345678"...)
	_ = append(m.Body, "12345678"...)
	require.Equal(t, madeIDText(MessageID{Instance: 1, Number: 2})+" ex key", m.ID+" "+m.Exchange+" "+m.RoutingKey)
}

// A message needs no allocation but that of the command, if that has room for the id.
func TestEnvelopeAllocations(t *testing.T) {
	cmd := AppendTargets(AppendHeader(nil, CmdEnqueue, 1), []QueueID{1})
	cmd = AppendMessage(cmd, &Message{RoutingKey: "key", Body: make([]byte, 100)}, MessageID{Instance: 1, Number: 2}, nil)
	cmd = append(make([]byte, 0, len(cmd)+MessageRoom), cmd...)
	var out Message
	require.Equal(t, 0.0, testing.AllocsPerRun(100, func() {
		var env Envelope
		_ = env.Find(cmd)
		_ = env.Message(cmd, &out)
	}))
}

func TestEnvelopeMalformed(t *testing.T) {
	good := AppendTargets(AppendHeader(nil, CmdEnqueue, 1), []QueueID{1})
	at := len(good)
	good = AppendMessage(good, &Message{ID: "id", Exchange: "ex", RoutingKey: "key", Headers: map[string]any{"a": true}}, MessageID{}, nil)
	for n := range good {
		_, err := envelopeOf(good[:n])
		require.Error(t, err, "cut after %d bytes", n)
	}
	require.Less(t, good[at], byte(0x80), "flags of one byte")
	unknown := append(wire.AppendUvarint(append([]byte(nil), good[:at]...), uint64(good[at])|(FlagsKnown+1)), good[at+1:]...)
	_, err := envelopeOf(unknown)
	require.ErrorIs(t, err, wire.ErrMalformed, "an unknown flag")
	for _, group := range []string{"", strings.Repeat("g", route.MaxNameBytes+1)} {
		bad := append(wire.AppendUvarint(append([]byte(nil), good[:at]...), FlagGroup|FlagGivenID), 0) // priority
		_, err = envelopeOf(append(wire.AppendString(bad, group), good[at+2:]...))
		require.ErrorIs(t, err, wire.ErrMalformed, "a group of %d bytes", len(group))
	}
	_, err = envelopeOf(AppendHeader(nil, CmdTick, 1))
	require.ErrorIs(t, err, wire.ErrMalformed, "a command without a message")
}
