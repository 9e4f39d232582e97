package cluster

import (
	"context"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"testing"

	"github.com/lni/dragonboat/v4"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// Goal: leaders end up spread by number and by load, and a node that shuts down hands its groups over first. Method: three brokers.

// Leaders spread, and again after a restart. Stats show it.
func TestLeadersSpread(t *testing.T) { simulate(t, testLeadersSpread) }

func testLeadersSpread(t *testing.T) {
	c := newCluster(t)
	for i := range c.cfgs {
		c.cfgs[i].Groups = 4
		c.cfgs[i].KeepLeaders = false
	}
	b := c.startBrokers(t, func(*replicate.Node) {})
	ctx := ctxOf(t)
	for _, name := range []string{"a", "b", "c", "d"} { // six groups, with the metadata group and the parking queue
		if err := b.at(0).Declare(ctx, bourse.Queue{Name: name}); err != nil {
			t.Fatal(err)
		}
	}
	var stats bourse.ClusterStats
	even := func() bool {
		stats = inspect.Stats(t, b.at(0)).Cluster
		return len(stats.Nodes) == 3 && stats.Leader != 0 && !slices.ContainsFunc(stats.Nodes, func(n bourse.NodeStats) bool {
			if n.Node == stats.Leader {
				n.Leads++
			}
			return n.Leads != 2 || n.Session == 0
		})
	}
	until(t, "each node leads two groups", even)
	before := stats.Nodes[2].Session
	b.close(t, 2)
	b.nodes[2] = nil
	err := b.start()
	if err == nil {
		b.all[2], err = bourse.NewBroker(ctxOf(t), bourse.Options{Engine: b.nodes[2]})
	}
	if err != nil {
		t.Fatal(err)
	}
	until(t, "they do again, one in a new session", func() bool { return even() && stats.Nodes[2].Session > before })
	if stats.Node != 1 || stats.Leaderless != 0 || stats.Nodes[0].Lease <= 0 || stats.Nodes[0].Lease > 2*timing.MinLease {
		t.Errorf("%+v", stats)
	}
	until(t, "c is the busiest queue, and then a", func() bool {
		batch := append(slices.Repeat([]bourse.Message{{RoutingKey: "c"}}, 5), bourse.Message{RoutingKey: "a"})
		if err := b.at(1).PublishBatch(ctx, batch); err != nil {
			t.Fatal(err)
		}
		top := inspect.Stats(t, b.at(0)).Cluster.Busiest
		return len(top) > 1 && top[0].Name == "c" && top[1].Name == "a" && top[0].Leader != 0
	})
}

// Reading the progress of a group does not keep its old snapshots on the disk.
func TestProgressKeepsNoSnapshot(t *testing.T) { simulate(t, testProgressKeepsNoSnapshot) }

func testProgressKeepsNoSnapshot(t *testing.T) {
	c := newCluster(t)
	if err := c.start(); err != nil {
		t.Fatal(err)
	}
	logs, _ := c.openAll()
	n := c.nodes[0]
	for range 3 {
		until(t, "another snapshot", func() bool {
			publish(t, testkit.NewStream(t), 1, logs)
			_, err := partsOf(n).host.NodeHost().SyncRequestSnapshot(ctxOf(t), 1, dragonboat.DefaultSnapshotOption)
			return err == nil
		})
		n.Progress(1)
	}
	until(t, "one snapshot is left", func() bool {
		files := 0
		err := filepath.WalkDir(c.cfgs[0].Dir, func(name string, _ fs.DirEntry, err error) error {
			if filepath.Ext(name) == ".gbsnap" {
				files++
			}
			return err
		})
		return err == nil && files == 1
	})
}

// Shutdown gives the leaders away while a handler still runs, whose ack then counts.
func TestShutdownHandsOverFirst(t *testing.T) { simulate(t, testShutdownHandsOverFirst) }

func testShutdownHandsOverFirst(t *testing.T) {
	b := startBrokers(t)
	ctx := ctxOf(t)
	if err := b.at(0).Declare(ctx, bourse.Queue{Name: "q"}); err != nil {
		t.Fatal(err)
	}
	running, finish := make(chan struct{}), make(chan struct{})
	_, err := b.at(0).StartWork(ctx, "q", func(context.Context, *bourse.Delivery) error {
		close(running)
		<-finish
		return nil
	}, bourse.WorkOptions{Grace: 2 * hangTimeout})
	if err == nil {
		_, err = b.at(1).Enqueue(ctx, "q", bourse.Message{})
	}
	if err != nil {
		t.Fatal(err)
	}
	<-running
	b.moveLeadersTo(1, 3)
	closed := make(chan error, 1)
	go func() { closed <- b.at(0).Shutdown(ctx) }() // ends after finish; waited for below
	for groupID := range uint64(3) {
		until(t, fmt.Sprint("another node leads group ", groupID+1), func() bool { return b.nodes[0].Leader(groupID+1) > 1 })
	}
	close(finish)
	if err := <-closed; err != nil {
		t.Fatal(err)
	}
	until(t, "the message is acked", func() bool { s, _ := inspect.QueueStats(t, b.at(1), "q"); return s.Acked == 1 })
	if c := inspect.Stats(t, b.at(0)).Cluster; c.Node != 1 || c.Leader != 0 {
		t.Errorf("after Shutdown: %+v", c)
	}
}
