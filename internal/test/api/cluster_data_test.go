package api_test

// Goal: an engine that is no member of a cluster can open the data of one. Method: a cluster of one node, on a local engine.

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/enginetest"
	"github.com/boursemq/bourse/storage"
)

func TestGroupsWithoutMember(t *testing.T) {
	fs := new(storage.MemFS)
	b := open(t, bourse.Options{Engine: enginetest.NewMember(brokertest.PerQueue(onFS(t, fs)))},
		bourse.Queue{Name: "q"}, bourse.Queue{Name: "r"})
	brokertest.Send(t, b, "q", "job")
	require.NoError(t, b.Close())
	b = open(t, bourse.Options{Engine: brokertest.PerQueue(onFS(t, fs))})
	require.NoError(t, b.Delete(ctx, bourse.Queue{Name: "r"}))
	require.Equal(t, 1, stats(t, b, "q").Ready)
}
