package api_test

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
)

// Goal: the same as in golden_test.go, for the marks that a run leaves for the next one. Method: testdata/goldenmarks has two directories
// of 14579dbb. One has a waiver for suspects in its LABEL, and the other is restored and has not been opened. They were made by
//
//	go test -run TestGoldenMarks ./internal/test/api -rewrite
//
// which writes nothing if the directory is there.

const goldenMarksDir = repositoryRoot + "/testdata/goldenmarks"

func makeGoldenMarks(t *testing.T, to string) {
	dir := t.TempDir()
	b, _ := goldenBroker(t, dir)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "suspects", MaxCrashes: 5}, bourse.Queue{Name: "plain"}))
	brokertest.Send(t, b, "suspects", "suspect")
	crashWithNext(t, b, "suspects")
	crashWithNext(t, b, "suspects")
	require.NoError(t, b.Close())

	b, _ = goldenBroker(t, dir)
	require.NoError(t, brokertest.Consume(t, b, "plain", 1).Close()) // A run without a consumer earns no waiver.
	brokertest.Send(t, b, "plain", "before")
	var backup bytes.Buffer
	require.NoError(t, b.Backup(ctx, &backup))
	require.NoError(t, b.Close())
	copyDir(t, dir, filepath.Join(to, "waiver"))

	restored := t.TempDir()
	require.NoError(t, bourse.Restore(restored, &backup))
	copyDir(t, restored, filepath.Join(to, "restored"))
}

func TestGoldenMarks(t *testing.T) {
	if _, err := os.Stat(goldenMarksDir); rewriting() && err != nil {
		makeGoldenMarks(t, goldenMarksDir)
	}
	root := t.TempDir()
	require.NoError(t, os.CopyFS(root, os.DirFS(goldenMarksDir)))
	t.Run("waiver", func(t *testing.T) {
		dir := filepath.Join(root, "waiver")
		before, err := os.ReadFile(filepath.Join(dir, "LABEL"))
		require.NoError(t, err)
		b, _ := goldenBroker(t, dir)
		require.NoError(t, b.Close())
		after, err := os.ReadFile(filepath.Join(dir, "LABEL"))
		require.NoError(t, err)
		// A run without a consumer passes on the waiver that it has read. The label then has the same id, one more run, and the waiver.
		const versionAndID = 9
		require.Equal(t, before[:versionAndID], after[:versionAndID])
		require.Greater(t, len(after), len(before))
		require.EqualValues(t, 1, after[len(after)-1])
	})
	t.Run("restored", func(t *testing.T) {
		b, _ := goldenBroker(t, filepath.Join(root, "restored"))
		defer b.Close()
		brokertest.Send(t, b, "plain", "after")
		held, err := brokertest.Browse(b, "plain")
		require.NoError(t, err)
		require.Len(t, held, 2)
		require.Equal(t, "before", string(held[0].Body))
		require.Greater(t, held[1].Seq, held[0].Seq+1, "the numbers that the original may have issued are not skipped")
	})
}
