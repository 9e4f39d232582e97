package main

import (
	"bytes"
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/bench/peers/internal/report"
	"github.com/boursemq/bourse/bench/peers/internal/results"
	"github.com/boursemq/bourse/bench/peers/internal/transactional"
)

func TestOutboxCommand(t *testing.T) {
	if !*withPeers {
		t.Skip("needs -peers")
	}
	var printed bytes.Buffer
	args := []string{"outbox", "-rounds=1", "-jobs=50", "-paced=50ms", "-servers", benchSizes.servers}
	require.NoError(t, run(t.Context(), args, &printed, t.Output()))
	figures, _, _ := strings.Cut(printed.String(), "\n\n")
	require.Len(t, strings.Split(figures, "\n"), 2+len(transactional.Names()))
	require.NotContains(t, figures, "–")
}

func TestOutboxRefusesBadFlags(t *testing.T) {
	for flags, want := range map[string]string{
		"-rounds=0":            "-rounds must be positive",
		"-rate=1 -paced=1ms":   "-rate times -paced",
		"-fsync=1h":            "-fsync must be",
		"-systems=nobody":      `there is no system "nobody"`,
		"-systems=river -docs": "needs all systems",
	} {
		require.ErrorContains(t, run(t.Context(), strings.Fields("outbox "+flags), io.Discard, io.Discard), want)
	}
}

func TestOutboxPage(t *testing.T) {
	round := func(throughput, saturated, paced float64) []results.OutboxRound {
		return []results.OutboxRound{
			{Throughput: throughput, Saturated: results.Latency{P50: saturated}, Paced: results.Latency{P50: paced}},
		}
	}
	o := results.Outbox{Rows: []results.OutboxRow{
		{Title: "peer", Role: results.Peer, Rounds: round(1000, 0.02, 0.004)},
		{Title: "ours", Role: results.Bourse, Rounds: round(2000, 0.01, 0.002)},
		{Title: "only shown", Role: results.Bourse, Rounds: round(1, 1, 1)},
	}}
	_, page, err := report.OutboxDocs(repository, o)
	require.NoError(t, err)
	require.Contains(t, page, "| **ours** | 2,000 | 2,000 to 2,000 | 10.0 | – | 2.00 | – |\n| **only shown** |")
}
