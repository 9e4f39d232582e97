package api_test

// Goal: an engine that is no member of a cluster can open the data of one. Method: a cluster of one node, on a local engine.

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/storage"
)

type soleMember struct{ bourse.Engine }

func (soleMember) Node() uint64         { return 1 }
func (soleMember) Upgraded() bool       { return true }
func (soleMember) Share()               {}
func (soleMember) Leader(uint64) uint64 { return 1 }
func (soleMember) Lease() time.Duration { return time.Hour }
func (soleMember) Slept() time.Duration { return 0 }
func (soleMember) Groups() int          { return 1 }

func TestGroupsWithoutMember(t *testing.T) {
	fs := new(storage.MemFS)
	b := open(t, bourse.Options{Engine: soleMember{brokertest.PerQueue(onFS(t, fs))}}, bourse.Queue{Name: "q"}, bourse.Queue{Name: "r"})
	brokertest.Send(t, b, "q", "job")
	require.NoError(t, b.Close())
	b = open(t, bourse.Options{Engine: brokertest.PerQueue(onFS(t, fs))})
	require.NoError(t, b.Delete(ctx, bourse.Queue{Name: "r"}))
	require.Equal(t, 1, stats(t, b, "q").Ready)
}
