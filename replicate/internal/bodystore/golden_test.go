package bodystore

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
)

// addedCommands is a Restorer that only collects.
type addedCommands struct {
	Restorer
	byRef map[logapi.Ref]string
}

func (a addedCommands) Add(ref logapi.Ref, cmd []byte) error {
	a.byRef[ref] = string(cmd)
	return nil
}

// 3b12fdf3 wrote this file, with a whole batch and a pack. It is never rewritten.
func TestGoldenFileOfBlocks(t *testing.T) {
	added := addedCommands{byRef: map[logapi.Ref]string{}}
	require.NoError(t, ReadFile("testdata/version1.blocks", added, nil))
	require.Equal(t, map[logapi.Ref]string{
		raftentry.RefAt(1, 30): "one", raftentry.RefAt(1, 37): "two", raftentry.RefAt(2, 30): "three", raftentry.RefAt(2, 500): "four",
	}, added.byRef)
}
