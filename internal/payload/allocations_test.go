package payload_test

import (
	"cmp"
	"runtime/debug"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/payload"
	"github.com/boursemq/bourse/internal/test/sample"
)

// Goal: compression does not allocate per message. Method: the mean over many messages. Under the race detector, pools drop their content.

// TestCompressDoesNotAllocate: neither on the way in nor on the way out.
func TestCompressDoesNotAllocate(t *testing.T) {
	if invariant.Costly || raceDetected() {
		t.Skip("checks and the race detector allocate")
	}
	body, noise := sample.Text(64<<10), sample.Noise(64<<10)
	require.Less(t, testing.AllocsPerRun(500, func() {
		payload.Release(payload.Compress(body))
		payload.Release(payload.Compress(noise))
	}), 0.2)
	z := payload.Compress(body)
	cmd := sample.CompressedCommand(z.Block, z.Saved)
	memory := make([]byte, len(cmd), len(body)+200)
	require.Less(t, testing.AllocsPerRun(500, func() {
		copy(memory, cmd)
		var env model.Envelope
		err := env.Find(memory)
		if err == nil {
			_, err = payload.Expand(&env, memory)
		}
		if err != nil || len(env.Body) != len(body) {
			t.Error(len(env.Body), cmp.Or(err, payload.ErrCompressed))
		}
	}), 0.2)
}

// raceDetected reports whether the race detector is on.
func raceDetected() bool {
	info, _ := debug.ReadBuildInfo()
	return info != nil && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}
