package rafthost

import (
	"errors"
	"log/slog"
	"testing"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/client"
	"github.com/lni/dragonboat/v4/config"

	"github.com/boursemq/bourse/internal/chans"
)

// A node serves calls before Dragonboat starts, and must still be closable if Dragonboat fails to start.
func TestRequestsFailUntilDragonboatRuns(t *testing.T) {
	defer bridgeTo.Store(bridgeTo.Load())
	h := New(1, nil)
	check := func(when string) {
		t.Helper()
		_, proposed := h.Propose(new(client.Session), nil, 1)
		for _, err := range []error{proposed, h.ReadIndex(t.Context(), 1), h.TransferTo(1, 2)} {
			if !errors.Is(err, dragonboat.ErrShardNotReady) {
				t.Errorf("%s: a request returned %v", when, err)
			}
		}
		if _, _, known, err := h.LeaderOf(1); known || err != nil {
			t.Errorf("%s: a leader is known: %v, with the error %v", when, known, err)
		}
		if h.Running() || chans.IsClosed(h.Started()) {
			t.Errorf("%s: the host claims to run", when)
		}
	}
	check("before Start")
	if err := h.Start(config.NodeHostConfig{}, nil, slog.New(slog.DiscardHandler)); err == nil {
		t.Fatal("Dragonboat started without a configuration")
	}
	check("after a failed Start")
	if err := h.Close(); err != nil {
		t.Error(err)
	}
}

// Directories store this number, so it must never change. It is the FNV-1a hash of the name.
func TestDeploymentIDIsStable(t *testing.T) {
	if got := DeploymentID("a"); got != 0xaf63dc4c8601ec8c {
		t.Errorf("the id is %#x", got)
	}
}
