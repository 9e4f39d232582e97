package server

// Goal: a peer of an earlier release never takes a handle for a value, and a value that it cannot take gives a clear error.

import (
	"encoding/json"
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

func TestAnOldClientGetsNoHandle(t *testing.T) {
	step := model.JournalEntry{Kind: model.EntryStep, Name: "large", Value: model.HandleOf(strings.Repeat("1", 5000))}
	j := model.NewJournal(1).With(step)
	require.NoError(t, (&session{takesHandles: true}).checkJournal(j))
	old := new(session)
	require.ErrorContains(t, old.checkJournal(j), "needs a later release")
	old.showJournal(&j)
	shown, _ := j.Find("large")
	require.True(t, json.Valid([]byte(shown.Value)))
	require.Contains(t, shown.Value, "5000 bytes")
}

func TestAnOldServerGetsNoLargeResult(t *testing.T) {
	WithoutFeature(t, protocol.NeedLargeValues.Name)
	brokertest.Bubble(t, bourse.Options{}, []bourse.Declaration{bourse.JobQueue("q")}, func(t *testing.T, b *bourse.Broker) {
		c := clientOf(t, b, slog.New(slog.DiscardHandler))
		defer func() { require.NoError(t, c.Close()) }()
		brokertest.Send(t, c, "q", "job")
		d := brokertest.Next(t, brokertest.Consume(t, c, "q", 1))
		require.ErrorIs(t, d.SetResult(make([]byte, model.MaxResultBytes+1)), backend.ErrUnsupported)
		require.NoError(t, d.SetResult(make([]byte, model.MaxResultBytes)))
	})
}
