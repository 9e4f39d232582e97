package model

// Goal: a list of targets is skipped exactly, although its ids are not decoded. Method: random lists, whole and cut short.

import (
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/boursemq/bourse/internal/wire"
)

func TestSkipTargets(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		targets := make([]QueueID, rapid.IntRange(0, 200).Draw(t, "targets"))
		for i := range targets {
			targets[i] = QueueID(rapid.Uint64().Draw(t, "id"))
		}
		list := AppendTargets(nil, targets)
		behind := rapid.SliceOfN(rapid.Byte(), 0, 70).Draw(t, "behind")
		r := wire.NewReader(append(list, behind...))
		skipTargets(&r)
		require.NoError(t, r.Err())
		require.Equal(t, len(behind), r.Len())

		r = wire.NewReader(list[:rapid.IntRange(0, len(list)-1).Draw(t, "cut")])
		skipTargets(&r)
		require.Error(t, r.Err())
	})
}
