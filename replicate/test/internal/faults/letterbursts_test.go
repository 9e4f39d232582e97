//go:build linux

package faults

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Goal: bursts of dead letters and of replays arrive once and in order. Method: the workload of app/letterbursts.go checks that in most
// runs of a cluster. Here it must have had something to check.

func TestLetterBursts(t *testing.T) {
	t.Parallel()
	s := spec{SetUp: "fixed", Seed: 1, Faults: 2, Kinds: []string{"kill", "stop"}, NoFlows: true, Real: *processes}
	require.Positive(t, mustPass(t, s).LetterBursts)
}
