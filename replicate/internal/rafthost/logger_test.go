package rafthost

import (
	"log/slog"
	"strings"
	"testing"
)

// Dragonboat is quiet unless asked, and its lines arrive at the Logger.
func TestLogger(t *testing.T) {
	var text strings.Builder
	log := func(level slog.Level) {
		text.Reset()
		bridgeTo.Store(slog.New(slog.NewTextHandler(&text, &slog.HandlerOptions{Level: level})))
		bridged("raft").Warningf("became %s", "leader")
		bridged("raft").Errorf("failed %d", 7)
		bridged("transport").Errorf("Nodehost %s failed to get a connection to %s, %v", "a", "b", "refused")
	}
	before := bridgeTo.Load()
	defer bridgeTo.Store(before)
	log(slog.LevelInfo)
	if got := text.String(); strings.Contains(got, "leader") || strings.Contains(got, "refused") || !strings.Contains(got, "failed 7") {
		t.Errorf("at Info: %q", got)
	}
	log(slog.LevelDebug)
	if got := text.String(); !strings.Contains(got, "became leader") || !strings.Contains(got, "refused") {
		t.Errorf("at Debug: %q", got)
	}
	defer func() {
		if recover() == nil {
			t.Error("Panicf returned")
		}
	}()
	bridged("raft").Panicf("stop")
}
