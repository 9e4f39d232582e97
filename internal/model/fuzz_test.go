package model

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func FuzzEnvelope(f *testing.F) {
	targets := AppendTargets(AppendHeader(nil, CmdEnqueue, 1), []QueueID{1, 2})
	f.Add(AppendMessage(targets[:len(targets):len(targets)], &Message{Body: []byte("body")}, MessageID{Instance: 1, Number: 2}, nil))
	f.Add(AppendMessage(AppendTargets(Change{What: ChangeEdit}.AppendTo(nil, 1), nil), &Message{Body: []byte("new")},
		MessageID{Instance: 3, Number: 4}, nil))
	f.Add(AppendMessage(AppendTargets(AppendMove(nil, 1, 2, 3), []QueueID{1}), &Message{
		ID: "id", Exchange: "ex", RoutingKey: "key", Priority: 3, Headers: map[string]any{"a": "b", "n": 1}, Timestamp: time.Unix(5, 0),
	}, MessageID{}, history("q/rejected r/cycle*3")))
	f.Fuzz(func(t *testing.T, cmd []byte) {
		cmd = bytes.Clone(cmd) // message takes it
		env, err := envelopeOf(cmd)
		if err != nil {
			return
		}
		var m Message
		deaths, errDeaths := DecodeDeaths(env.Deaths)
		if env.Message(cmd, &m) != nil || errDeaths != nil {
			return
		}
		require.Equal(t, len(m.Body), cap(m.Body))
		// What was read, written again, reads the same.
		again := AppendMessage(AppendTargets(AppendHeader(nil, CmdEnqueue, 1), nil), &m, MessageID{}, deaths)
		env, err = envelopeOf(again)
		require.NoError(t, err)
		var second Message
		require.NoError(t, env.Message(again, &second))
		if m.ID == "" {
			second.ID = "" // a given id of no bytes: the broker makes one
		}
		if !m.Timestamp.IsZero() {
			require.Equal(t, m.Timestamp.UnixNano(), second.Timestamp.UnixNano())
		}
		m.Timestamp = time.Time{}
		second.Timestamp = time.Time{}
		require.Equal(t, fmt.Sprint(m), fmt.Sprint(second)) // as text: a float header may be no number
	})
}

func FuzzDeaths(f *testing.F) {
	f.Add([]byte{})
	f.Add(appendDeaths(nil, nil))
	f.Add(appendDeaths(nil, history("q/rejected r/delivery_limit*7 s/cycle")))
	f.Fuzz(func(t *testing.T, in []byte) {
		all, err := DecodeDeaths(in)
		if err != nil {
			return
		}
		again, err := DecodeDeaths(appendDeaths(nil, all))
		require.NoError(t, err)
		require.Equal(t, len(all), len(again))
		for i := range all {
			require.Equal(t, all[i], again[i])
		}
		d := Death{Queue: "q", Reason: ReasonRejected, Count: 1}
		require.LessOrEqual(t, len(AddDeath(all, d)), maxDeaths)
		Cycles(all, "q")
	})
}
