package cluster

// Goal: every later release opens what 3b12fdf3 has left after a revival and after an import. Method: as in golden_linux_test.go.

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/replicate"
)

// startGoldenRevived starts the five nodes in dir. Their names and addresses are part of the data.
func startGoldenRevived(t *testing.T, dir string, absent ...int) (*cluster, []*instance) {
	c := newJoinCluster(t, 5, 5)
	c.base.Cluster = "golden"
	c.base.Replicas = 3
	c.base.Groups = 1
	for i := range c.base.Join {
		c.base.Join[i] = fmt.Sprintf("127.83.73.%d:2685%d", i+1, i+1)
	}
	return c, c.startGolden(dir, absent, func(i int, cfg *replicate.Config) { cfg.Name = fmt.Sprint("node-", i+1) })
}

// requireDrains acks all that a queue delivers, and compares the bodies.
func requireDrains(t *testing.T, b *bourse.Broker, queue string, bodies ...string) {
	t.Helper()
	for _, body := range bodies {
		d, err := b.Get(ctxOf(t), queue)
		require.NoError(t, err)
		require.Equal(t, body, string(d.Body))
		require.NoError(t, d.AckSync(ctxOf(t)))
	}
	_, err := b.Get(ctxOf(t), queue)
	require.ErrorIs(t, err, bourse.ErrEmpty)
}

// The cluster had started all features of that release. Its Raft group of queues lost two replicas, and was revived from the third.
func TestRevivedGolden(t *testing.T) { simulate(t, testRevivedGolden) }

func testRevivedGolden(t *testing.T) {
	dir := dataDir(t)
	unpackGolden(t, "revived", dir)
	c, all := startGoldenRevived(t, dir)
	until(t, "all features have started", func() bool { return slices.Equal(all[0].node.Features(), engine.Features()) })
	want := []string{"in a snapshot", "in the log", "after the revival"}
	for _, in := range all {
		require.Equal(t, want, bodiesIn(t, in.broker, "q"))
	}
	b := all[0].broker
	requireDrains(t, b, "q", want...)
	requireDrains(t, b, "sharded", "in a shard")
	status, err := b.Status(ctxOf(t), "q", "finished")
	c.ok(err)
	require.EqualValues(t, "done", status.State)

	_, err = b.Get(ctxOf(t), "tenants")
	require.ErrorIs(t, err, bourse.ErrHeldBack)
	c.ok(b.ResumeGroup(ctxOf(t), "tenants", "paused"))
	requireDrains(t, b, "tenants", "of a paused group")
}

func goldenImportConfig(t *testing.T, dir string) replicate.Config {
	cfg := loneConfig(t)
	cfg.Cluster = "golden"
	cfg.Dir = filepath.Join(dir, "node")
	cfg.RaftAddress = "127.83.74.1:26861"
	cfg.Members = map[uint64]string{cfg.NodeID: cfg.RaftAddress}
	return cfg
}

// The archive has the retired directory of a single process, and that of the node, which has not run yet.
func TestImportedGolden(t *testing.T) { simulate(t, testImportedGolden) }

func testImportedGolden(t *testing.T) {
	dir := dataDir(t)
	unpackGolden(t, "imported", dir)
	cfg := goldenImportConfig(t, dir)
	source := filepath.Join(dir, "single")
	_, err := bourse.NewBroker(ctxOf(t), bourse.Options{Dir: source})
	require.ErrorIs(t, err, bourse.ErrForeignDir)
	require.NoError(t, replicate.Import(ctxOf(t), cfg, source), "a program may import before each start")
	requireDrains(t, openImported(t, cfg), "q", "first", "second")

	require.NoError(t, os.Rename(filepath.Join(source, "FORMAT.imported"), filepath.Join(source, "FORMAT")))
	requireDrains(t, openSingle(t, source, nil), "q", "first", "second")
}
