package topology

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

func TestVersionsDecodeInOneOrderOnly(t *testing.T) {
	good := []model.Version{{Key: "a", Number: 1}, {Key: "b", Number: 1}}
	for _, bad := range [][]model.Version{{good[1], good[0]}, {good[0], good[0]},
		slices.Concat(good, []model.Version{{Key: "c", Number: 0}})} {
		r := wire.NewReader((&Topology{versions: bad}).AppendVersions(nil))
		new(Topology).DecodeVersions(&r)
		require.Error(t, r.Err(), "%v", bad)
	}
}
