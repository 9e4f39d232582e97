package snapshotfile_test

// Goal: a Verifier accepts what Dragonboat and package bodystore write, in pieces of any size, and nothing else. Method: Dragonboat writes
// files whose sizes are around those of its blocks. The test changes each bit and each length of the small ones.

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/config"
	sm "github.com/lni/dragonboat/v4/statemachine"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/replicate/internal/snapshotfile"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/storage"
)

const (
	blockBytes   = 2 << 20
	sessionBytes = 16
)

// noise is a state machine whose snapshot has so many random bytes.
type noise int64

func (noise) Update(sm.Entry) (sm.Result, error) { return sm.Result{}, nil }
func (noise) Lookup(any) (any, error)            { return nil, nil }
func (noise) Close() error                       { return nil }

func (noise) RecoverFromSnapshot(io.Reader, []sm.SnapshotFile, <-chan struct{}) error { return nil }

func (n noise) SaveSnapshot(w io.Writer, _ sm.ISnapshotFileCollection, _ <-chan struct{}) error {
	_, err := io.CopyN(w, rand.NewChaCha8([32]byte{}), int64(n))
	return err
}

// stateFiles returns the files that Dragonboat writes for states of these sizes.
func stateFiles(t *testing.T, sizes ...noise) (files [][]byte) {
	address := testkit.FreeAddress(t)
	hc := config.NodeHostConfig{NodeHostDir: t.TempDir(), RTTMillisecond: 1, RaftAddress: address}
	hc.Expert.LogDB = config.GetTinyMemLogDBConfig()
	hc.Expert.LogDB.Shards = 1
	host, err := dragonboat.NewNodeHost(hc)
	require.NoError(t, err)
	defer host.Close()
	ctx, cancel := context.WithTimeout(t.Context(), testkit.Timeout)
	defer cancel()
	for i, size := range sizes {
		group, dir := uint64(i+1), t.TempDir()
		machine := func(uint64, uint64) sm.IStateMachine { return size }
		settings := config.Config{ShardID: group, ReplicaID: 1, ElectionRTT: 10, HeartbeatRTT: 1}
		require.NoError(t, host.StartReplica(map[uint64]string{1: address}, false, machine, settings))
		testkit.Until(t, "the group has a leader", func() bool {
			_, err := host.SyncRead(ctx, group, nil)
			return err == nil
		})
		_, err := host.SyncRequestSnapshot(ctx, group, dragonboat.SnapshotOption{Exported: true, ExportPath: dir})
		require.NoError(t, err)
		paths, err := filepath.Glob(filepath.Join(dir, "*", "*.gbsnap"))
		require.NoError(t, err)
		file, err := os.ReadFile(paths[0])
		require.NoError(t, err)
		files = append(files, file)
	}
	return files
}

// format is VerifyState or VerifyBodies.
type format func(path string, size uint64) *snapshotfile.Verifier

// verify passes a file that should have the given size in pieces.
func (f format) verify(file []byte, size, pieceBytes int) error {
	v := f("file", uint64(size))
	for piece := range slices.Chunk(file, pieceBytes) {
		_, _ = v.Write(piece) // End repeats the error
	}
	return v.End()
}

func (f format) requireCorrupt(t *testing.T, file []byte, size int, what string) {
	var corrupt *storage.CorruptError
	require.ErrorAs(t, f.verify(file, size, blockBytes), &corrupt, what)
}

func (f format) requireEachChangeIsFound(t *testing.T, file []byte) {
	for _, pieceBytes := range []int{1, 7, len(file)} {
		require.NoError(t, f.verify(file, len(file), pieceBytes))
	}
	for bit := range 8 * len(file) {
		file[bit/8] ^= 1 << (bit % 8)
		f.requireCorrupt(t, file, len(file), fmt.Sprint("bit ", bit))
		file[bit/8] ^= 1 << (bit % 8)
	}
	for n := range len(bytes.TrimRight(file, "\x00")) {
		f.requireCorrupt(t, file[:n], len(file), fmt.Sprint("cut at ", n))
		f.requireCorrupt(t, slices.Concat(file[:n], make([]byte, len(file)-n)), len(file), fmt.Sprint("zeros from ", n))
	}
	f.requireCorrupt(t, append(file, 0), len(file), "one more byte")
}

func TestVerifyState(t *testing.T) {
	state := format(snapshotfile.VerifyState)
	const full = blockBytes - sessionBytes
	files := stateFiles(t, 100, full-1, full, full+1, full+blockBytes)
	state.requireEachChangeIsFound(t, files[0])
	for _, file := range files[1:] {
		for _, pieceBytes := range []int{1000, blockBytes} {
			require.NoError(t, state.verify(file, len(file), pieceBytes))
		}
	}

	two := files[4]
	first, second, tail := snapshotfile.HeaderBytes, snapshotfile.HeaderBytes+blockBytes+4, len(two)-16
	swapped := slices.Concat(two[:first], two[second:tail], two[first:second], two[tail:])
	state.requireCorrupt(t, swapped, len(two), "swapped blocks")
	two[second+1] ^= 1
	state.requireCorrupt(t, two, len(two), "the second block")

	// Garbage in place of a header must not panic.
	rng := rand.New(rand.NewPCG(1, 2))
	for range 10_000 {
		file := slices.Clone(files[0])
		for range 1 + rng.IntN(20) {
			file[8+rng.Uint64N(binary.LittleEndian.Uint64(file))] = byte(rng.Uint32())
		}
		require.Equal(t, bytes.Equal(file, files[0]), state.verify(file, len(file), len(file)) == nil)
	}
}

func TestVerifyBodies(t *testing.T) {
	bodies := format(snapshotfile.VerifyBodies)
	file, err := os.ReadFile("../bodystore/testdata/version1.blocks")
	require.NoError(t, err)
	bodies.requireEachChangeIsFound(t, file)
	require.NoError(t, bodies.verify([]byte(snapshotfile.BodiesMagic), len(snapshotfile.BodiesMagic), 1), "a file without bodies")
}
