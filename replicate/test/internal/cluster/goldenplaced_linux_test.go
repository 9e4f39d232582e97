package cluster

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate"
)

// Goal: every later release opens the directories of a placed cluster, and finds each queue on the nodes where it was. Method: as in
// golden_linux_test.go, with four nodes whose layout is in part in snapshots and in part in the log. The archive is made by
//
//	go test -run TestPlacedGolden -golden.placed NAME .

var goldenPlaced = flag.String("golden.placed", "", "write the golden directories of a placed cluster under this `name`")

// startGoldenPlaced starts the four nodes in dir. Their addresses are part of the data.
func startGoldenPlaced(t *testing.T, dir string, absent ...int) (*cluster, []*instance) {
	c := newJoinCluster(t, 4, 3)
	c.base.Cluster = "golden"
	c.base.Replicas = 3
	c.base.Groups = 4
	for i := range c.base.Join {
		c.base.Join[i] = fmt.Sprintf("127.83.72.%d:2684%d", i+1, i+1)
	}
	return c, c.startGolden(dir, absent, func(i int, cfg *replicate.Config) { cfg.Zone = fmt.Sprint("zone-", i%3) })
}

// startGolden starts a node for each Join address, except for the indexes in absent. change may be nil.
func (c *cluster) startGolden(dir string, absent []int, change func(i int, cfg *replicate.Config)) []*instance {
	all, errs := make([]*instance, len(c.base.Join)), make([]error, len(c.base.Join))
	together(len(all), func(i int) {
		cfg := c.base
		cfg.Dir = filepath.Join(dir, fmt.Sprint(i+1))
		cfg.Listen = cfg.Join[i]
		if change != nil {
			change(i, &cfg)
		}
		if !slices.Contains(absent, i) {
			all[i], errs[i] = c.try(cfg)
		}
	})
	c.ok(errors.Join(errs...))
	if absent == nil {
		c.settle(all...)
	}
	return all
}

var goldenReplicas = []int{3, 3, 1, 1, 0, 0} // of the queues q0, q1 and so on

func makeGoldenPlaced(t *testing.T, name string) {
	dir := dataDir(t)
	c, all := startGoldenPlaced(t, dir)
	for i, queue := range queueNames(len(goldenReplicas)) {
		c.declareAll(all[i%len(all)], goldenReplicas[i], queue)
		for _, in := range all {
			_, err := in.broker.Enqueue(ctxOf(t), queue, bourse.Message{Body: []byte(in.cfg.Listen)})
			c.ok(err)
		}
		if i == len(goldenReplicas)/2-1 {
			for _, in := range all {
				c.ok(in.broker.Compact(ctxOf(t)))
			}
		}
	}
	c.ok(all[0].broker.PauseMoves(ctxOf(t), true)) // so that no later planner changes the nodes while they are compared
	c.settle(all...)
	c.ok(os.WriteFile(filepath.Join("testdata/golden", name+".txt"), []byte(placedState(c, all[0])), 0o600))
	together(len(all), func(i int) { all[i].stop() })
	packGolden(t, name, dir)
}

// placedState lists the nodes of each queue.
func placedState(c *cluster, in *instance) string {
	var out strings.Builder
	for _, queue := range queueNames(len(goldenReplicas)) {
		_, _ = fmt.Fprintln(&out, queue, c.nodesOf(in, queue))
	}
	return out.String()
}

func TestPlacedGolden(t *testing.T) { simulate(t, testPlacedGolden) }

func testPlacedGolden(t *testing.T) {
	if *goldenPlaced != "" {
		makeGoldenPlaced(t, *goldenPlaced)
		return
	}
	dir := dataDir(t)
	unpackGolden(t, "placed", dir)
	want, err := os.ReadFile("testdata/golden/placed.txt")
	require.NoError(t, err)
	c, all := startGoldenPlaced(t, dir)
	for _, in := range all {
		require.Equal(t, string(want), placedState(c, in))
	}
	for _, queue := range queueNames(len(goldenReplicas)) {
		for _, in := range all { // nodes with and without a replica
			d, err := in.broker.Get(ctxOf(t), queue)
			require.NoError(t, err)
			require.Equal(t, in.cfg.Listen, string(d.Body))
			require.NoError(t, d.AckSync(ctxOf(t)))
		}
		_, err := all[0].broker.Get(ctxOf(t), queue)
		require.ErrorIs(t, err, bourse.ErrEmpty)
	}
}

// Each archive is opened twice. Without its second node it has the same messages as with all, and takes new ones.
func TestGoldenClustersWithANodeAbsent(t *testing.T) {
	t.Parallel()
	for name, golden := range map[string]struct {
		start  func(t *testing.T, dir string, absent ...int) (*cluster, []*instance)
		queues []string // with three replicas
	}{
		"placed":     {startGoldenPlaced, []string{"q0", "q1", "q4", "q5"}},
		"revived":    {startGoldenRevived, []string{"q", "sharded", "tenants"}},
		"tagged":     {startGoldenPlaced, append([]string{bourse.ParkingQueue}, goldenTaggedQueues[:]...)},
		"outages":    {startGoldenOutages, []string{"early", "late"}},
		"resilience": {startGoldenResilience, []string{goldenRestingKinds[0].Queue, goldenRestingKinds[1].Queue}},
	} {
		simulateCase(t, name, func(t *testing.T) {
			time.Sleep(10 * time.Minute) // The archives were written in the first minutes of a bubble.
			messages := func(absent ...int) (bodies [][]string) {
				dir := dataDir(t)
				unpackGolden(t, name, dir)
				c, all := golden.start(t, dir, absent...)
				for _, queue := range golden.queues {
					held := bodiesIn(t, all[0].broker, queue)
					require.NotEmpty(t, held, queue)
					bodies = append(bodies, held)
					c.ok(all[0].broker.Publish(ctxOf(t), to(queue)))
				}
				together(len(c.instances), func(i int) { c.instances[i].stop() })
				return bodies
			}
			require.Equal(t, messages(), messages(1))
		})
	}
}

// The archive is from before the default of Config.Groups became one group for each node.
func TestPlacedGoldenKeepsItsDefaultGroups(t *testing.T) {
	simulate(t, func(t *testing.T) {
		dir := dataDir(t)
		unpackGolden(t, "placed", dir)
		c, all := startGoldenPlaced(t, dir)
		before := groupsOf(all[0].node)
		for _, in := range all {
			in.cfg.Groups = 0
		}
		together(len(all), func(i int) { all[i].stop() })
		together(len(all), func(i int) { all[i] = c.run(all[i].cfg) })
		c.declareAll(all[0], 0, "a", "b", "c", "d", "e")
		require.Equal(t, before+5, groupsOf(all[0].node))
	})
}
