package main

import (
	"bytes"
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/bench/peers/internal/report"
	"github.com/boursemq/bourse/bench/peers/internal/results"
)

// The faults take real leases, so only the check speed/transient runs them.
func TestTransientCommand(t *testing.T) {
	var printed bytes.Buffer
	require.NoError(t, run(t.Context(), strings.Fields("transient -rounds=1 -time=10ms -faults=false"), &printed, t.Output()))
	for _, unit := range []string{"p50, ms", "nodes, µs", "messages/s"} {
		require.Regexp(t, unit+`( \| [\d.,]+){3} \|`, printed.String())
	}
	for flags, want := range map[string]string{"-time=0": "must be positive", "-docs -rounds=2": "-docs needs"} {
		require.ErrorContains(t, run(t.Context(), strings.Fields("transient "+flags), io.Discard, io.Discard), want)
	}
}

func TestTransientPageAndBounds(t *testing.T) {
	good := results.TransientRound{
		Durable:   results.TransientFigures{Delivery: 0.001, CPU: 0.001, Rate: 1000},
		Transient: results.TransientFigures{Delivery: 0.0001, CPU: 0.0001, Rate: 20_000},
		Killed:    0.5, Frozen: 0.9,
	}
	stalled := good
	stalled.Frozen = 2
	slow := results.TransientRound{Durable: good.Durable, Transient: good.Durable, Killed: 2, Frozen: 2}
	check := func(rounds ...results.TransientRound) error { return results.Transient{Rounds: rounds}.Check() }
	require.NoError(t, check(good))
	require.ErrorContains(t, check(good, stalled, good), "frozen")
	require.Len(t, strings.Split(check(slow).Error(), "\n"), 5)

	_, page, err := report.TransientDocs(repository, results.Transient{Rounds: []results.TransientRound{good, slow, good}})
	require.NoError(t, err)
	require.Contains(t, page, "messages/s | 1,000 | 20,000 | 20.0 |")
	require.Contains(t, page, "killed, ms | – | 2,000 | – |")
}
