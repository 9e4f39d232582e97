package payload

// Goal: bodies are compressed only when that saves space, and corrupt blocks are rejected.
// Method: tables and fuzzing.

import (
	"bytes"
	"testing"

	"github.com/klauspost/compress/s2"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/test/sample"
	"github.com/boursemq/bourse/internal/wire"
)

func TestCompressWhenItPays(t *testing.T) {
	mixed := func(noise, text int) []byte { return append(sample.Noise(noise), sample.Text(text)...) }
	for _, c := range []struct {
		name string
		body []byte
		pays bool
	}{
		{"none", nil, false},
		{"text below the threshold", sample.Text(LeastCompressed - 1), false},
		{"text", sample.Text(LeastCompressed), true},
		{"zeros", make([]byte, 1<<20), true},
		{"noise", sample.Noise(1 << 20), false},
		{"noise at the threshold", sample.Noise(LeastCompressed), false},
		{"a tenth can be saved", mixed(85_000, 15_000), false},
		{"a sixth can be saved", mixed(75_000, 25_000), true},
	} {
		z := Compress(c.body)
		require.Equal(t, c.pays, z != nil, c.name)
		if z == nil {
			continue
		}
		require.Equal(t, len(c.body), len(z.Block)+z.Saved, c.name)
		require.GreaterOrEqual(t, z.Saved, len(c.body)/minSavingShare, c.name)
		got, err := s2.Decode(nil, z.Block)
		require.NoError(t, err)
		require.True(t, bytes.Equal(c.body, got), c.name)
		Release(z)
	}
}

func TestCompressedRefused(t *testing.T) {
	body := sample.Text(2000)
	block := s2.Encode(nil, body)
	saved := len(body) - len(block)
	bad := append([]byte(nil), block...)
	bad[len(bad)/2] ^= 0x55
	huge := s2.Encode(nil, make([]byte, 1<<20))
	for _, c := range []struct {
		name   string
		cmd    []byte
		broken bool // already for a machine
	}{
		{"nothing saved", sample.CompressedCommand(block, 0), true},
		{"less saved than it costs", sample.CompressedCommand(block, 2), true},
		{"more saved than a body can have", sample.CompressedCommand(block, model.MaxBodyBytes+1), true},
		{"too little", sample.CompressedCommand(block, saved-1), false},
		{"too much", sample.CompressedCommand(block, saved+1), false},
		{"a block of more than it says", sample.CompressedCommand(huge, 100), false},
		{"no block", sample.CompressedCommand(nil, 100), false},
		{"half a block", sample.CompressedCommand(block[:len(block)/2], saved+len(block)-len(block)/2), false},
		{"no block, with the length of one",
			sample.CompressedCommand(append(wire.AppendUvarint(nil, 2000), make([]byte, 30)...), 2000-32), false},
	} {
		env, err := foundIn(c.cmd)
		if c.broken {
			require.ErrorIs(t, err, wire.ErrMalformed, c.name)
			continue
		}
		require.NoError(t, err, c.name)
		_, err = Expand(&env, c.cmd)
		require.ErrorIs(t, err, wire.ErrMalformed, c.name)
	}
	good := sample.CompressedCommand(block, saved)
	env, err := foundIn(good)
	require.NoError(t, err)
	size := env.UncompressedSize(len(good))
	plain := model.AppendTargets(model.AppendHeader(nil, model.CmdEnqueue, 1), []model.QueueID{1})
	plain = model.AppendMessage(plain, &model.Message{RoutingKey: "key", Body: body}, model.MessageID{Instance: 1, Number: 2}, nil)
	require.Equal(t, size, uint32(len(plain)), "it counts as if it was not compressed")
	whole, err := Expand(&env, append(make([]byte, 0, int(size)+model.MessageRoom), good...))
	require.NoError(t, err)
	require.Equal(t, body, env.Body)
	require.Equal(t, body, whole[len(whole)-len(body):])
}

func FuzzExpand(f *testing.F) {
	f.Add(s2.Encode(nil, sample.Text(2000)), 1900, 0)
	f.Add(s2.Encode(nil, make([]byte, 5000)), 4900, 5000)
	f.Add([]byte{}, 10, 10)
	f.Fuzz(func(t *testing.T, block []byte, saved, room int) {
		saved = min(max(saved, 0), 1<<20)
		room = min(max(room, 0), 1<<20)
		cmd := sample.CompressedCommand(block, saved)
		cmd = append(make([]byte, 0, len(cmd)+room), cmd...)
		env, err := foundIn(cmd)
		if err != nil {
			return
		}
		head := bytes.Clone(cmd[:len(cmd)-len(block)])
		whole, err := Expand(&env, cmd)
		if err != nil {
			require.ErrorIs(t, err, wire.ErrMalformed)
			return
		}
		want, err := s2.Decode(nil, block)
		require.NoError(t, err)
		require.Len(t, want, len(block)+saved)
		require.True(t, bytes.Equal(want, env.Body))
		require.True(t, bytes.Equal(head, whole[:len(head)]), "it wrote over what comes before the body")
	})
}

func foundIn(cmd []byte) (m model.Envelope, err error) {
	err = m.Find(cmd)
	return m, err
}
