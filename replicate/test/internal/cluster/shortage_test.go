package cluster

import (
	"cmp"
	"fmt"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/vfs"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/datadir"
)

// Goal: nodes without file descriptors or inodes go on serving. Method: three nodes in virtual time, whose Dragonboat can create no file.

// shortFS is a file system for Dragonboat on which no file can be created while a shortage lasts.
type shortFS struct {
	vfs.FS
	cause error
	lasts *atomic.Bool
}

func (f shortFS) Create(name string) (vfs.File, error) {
	if f.lasts.Load() {
		return nil, f.cause
	}
	return f.FS.Create(name)
}

func TestNodesServeWhileTheyCannotDeleteAReplica(t *testing.T) {
	for name, cause := range map[string]error{"descriptors": syscall.EMFILE, "inodes": syscall.ENOSPC} {
		t.Run(name, func(t *testing.T) { simulate(t, func(t *testing.T) { deleteReplicasInAShortage(t, cause) }) })
	}
}

func deleteReplicasInAShortage(t *testing.T, cause error) {
	c, shortage := newJoinCluster(t, 3, 3), new(atomic.Bool)
	c.base.Replicas = 3
	c.prepare = func(cfg *replicate.Config) {
		usual := seamsIn(cfg).HostConfig
		seamsIn(cfg).HostConfig = func(hc *config.NodeHostConfig) {
			usual(hc)
			hc.Expert.FS = shortFS{cmp.Or(hc.Expert.FS, datadir.DragonboatFS), cause, shortage}
		}
	}
	all := c.launch()
	c.declareAll(all[0], 3, "q")
	c.settle(all...)

	shortage.Store(true)
	c.ok(all[0].broker.Update(ctxOf(t), bourse.Queue{Name: "q", Replicas: 1}))
	until(t, "the queue has one replica", func() bool { return len(c.nodesOf(all[0], "q")) == 1 })
	time.Sleep(time.Second) // In this virtual time the other two nodes try to delete theirs.
	for i, in := range all {
		c.ok(in.broker.Declare(ctxOf(t), bourse.Exchange{Name: fmt.Sprint("e", i), Kind: bourse.Fanout}))
	}

	hosts, waiting := hostsAndProxies(all, c.nodesOf(all[0], "q"))
	c.ok(waiting[0].broker.Close())
	waiting[0].stop()
	shortage.Store(false)
	c.settle(hosts[0], c.run(waiting[0].cfg), waiting[1])
}
