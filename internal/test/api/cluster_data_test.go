package api_test

// Goal: an engine that is no member of a cluster can open the data of one. Method: a cluster of one node, on a local engine.

import (
	"context"
	"io"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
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

// A wrapper must not cost a broker any feature of its engine.
func TestWrappedEngines(t *testing.T) {
	type wrapper struct{ bourse.Engine }
	single := open(t, bourse.Options{Engine: wrapper{onFS(t, new(storage.MemFS))}})
	require.NoError(t, single.Backup(ctx, io.Discard))

	type hidesMethod struct {
		*enginetest.Member
		Node string
	}
	member := func() *enginetest.Member { return enginetest.NewMember(onFS(t, new(storage.MemFS))) }
	for _, e := range []bourse.Engine{wrapper{member()}, hidesMethod{Member: member()}} {
		stats, err := open(t, bourse.Options{Engine: e}).StatsContext(ctx)
		require.NoError(t, err)
		require.EqualValues(t, 1, stats.Cluster.Node, "%T", e)
	}
}

// plainLogs is a node whose logs lack the methods of a Raft group.
type plainLogs struct{ *enginetest.Member }

func (n plainLogs) Open(ctx context.Context, group uint64, m logapi.Machine) (logapi.Log, error) {
	return n.Engine.Open(ctx, group, m)
}

func TestNodeWithPlainLogsIsRefused(t *testing.T) {
	_, err := bourse.NewBroker(ctx, bourse.Options{Engine: plainLogs{enginetest.NewMember(onFS(t, new(storage.MemFS)))}})
	require.ErrorContains(t, err, "is no Raft group")
}
