package payload_test

import (
	"cmp"
	"runtime"
	"runtime/debug"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/logapi"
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

// oneCommand is a log that has the same command at each position.
type oneCommand []byte

func (c oneCommand) Read(_ logapi.Ref, _ int, dst []byte) ([]byte, error) {
	return append(dst, c...), nil
}

func TestReadingAWideFanoutDoesNotAllocateItsTargets(t *testing.T) {
	cmd := model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, 1), slices.Repeat([]model.QueueID{300}, 1000))
	cmd = model.AppendMessage(cmd, &model.Message{Exchange: "all", Body: []byte("body")}, model.MessageID{Instance: 1, Number: 2}, nil)
	reader := payload.Reader{Log: oneCommand(cmd)}
	var in payload.Slab
	read := make([]model.Message, 1000)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for i := range read {
		if _, err := reader.Read(&in, 0, 0, uint32(len(cmd)), &read[i]); err != nil {
			t.Fatal(err)
		}
	}
	runtime.ReadMemStats(&after)
	require.Equal(t, "body", string(read[0].Body))
	clear(read[1].Body) // the others must not share it
	for _, m := range read[2:] {
		require.Equal(t, read[0], m)
	}
	if !raceDetected() {
		require.Less(t, int(after.TotalAlloc-before.TotalAlloc), len(read)*len(cmd)/4)
	}
}

// raceDetected reports whether the race detector is on.
func raceDetected() bool {
	info, _ := debug.ReadBuildInfo()
	return info != nil && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}
