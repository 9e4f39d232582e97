package cluster

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
)

// Goal: a backup survives the move of the replicas that it reads, and holds up neither the move nor the node for ever. Method: the writer
// of a backup blocks at its first write, before any body is read. Meanwhile the only node with the queue leaves.

// heldBackup is a backup whose writer blocks until finish.
type heldBackup struct {
	archive bytes.Buffer
	began   func()
	resume  chan struct{}
	result  chan error
}

func holdBackup(t *testing.T, in *instance) *heldBackup {
	began := make(chan struct{})
	h := &heldBackup{began: sync.OnceFunc(func() { close(began) }), resume: make(chan struct{}), result: make(chan error, 1)}
	go func() { h.result <- in.broker.Backup(t.Context(), h) }()
	<-began
	return h
}

func (h *heldBackup) Write(p []byte) (int, error) {
	h.began()
	<-h.resume
	return h.archive.Write(p)
}

func (h *heldBackup) finish() error {
	close(h.resume)
	return <-h.result
}

// backupsDuringLeave starts one backup on the host of a queue and one on a proxy. It then lets the host leave, and returns when the replica
// has moved and all its messages are acked.
func backupsDuringLeave(ctx context.Context, t *testing.T) (host *instance, backups []*heldBackup, left chan error) {
	c, all := placedCluster(t, 4, 1, 1)
	c.put(all[0], "q", 20)
	hosts, proxies := hostsAndProxies(all, c.nodesOf(all[0], "q"))
	host = hosts[0]
	backups = []*heldBackup{holdBackup(t, host), holdBackup(t, proxies[0])}
	left = make(chan error, 1)
	go func() { left <- host.node.Leave(ctx) }()
	until(t, "the replica is deleted, and the node is to shut down", func() bool {
		return len(partsOf(host.node).groups.AllHosted()) == 1 && partsOf(host.node).departure.IsDraining()
	})
	c.take(proxies[1], "q", 20)
	return host, backups, left
}

func TestBackupSurvivesMoves(t *testing.T) {
	simulate(t, func(t *testing.T) {
		host, backups, left := backupsDuringLeave(t.Context(), t)
		require.NoError(t, host.node.Compact(ctxOf(t)))
		for _, backup := range backups {
			require.NoError(t, backup.finish())
			restored := newCallers(t).restored(&backup.archive)
			for i := range 20 {
				require.Equal(t, fmt.Sprint(i), string(restored.get("q").Body))
			}
		}
		require.NoError(t, <-left)
	})
}

func TestStuckBackupIsGivenUp(t *testing.T) {
	if !*long {
		t.Skip("needs -long")
	}
	simulateCase(t, "by Leave", func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 40*time.Second)
		defer cancel()
		_, backups, left := backupsDuringLeave(ctx, t)
		require.NoError(t, <-left)
		require.ErrorIs(t, backups[0].finish(), bourse.ErrClosed)
		require.ErrorIs(t, backups[1].finish(), bourse.ErrNoQuorum)
	})
	simulateCase(t, "by the node that has lost the replica", func(t *testing.T) {
		c, all := placedCluster(t, 3, 1, 1)
		c.ok(all[0].broker.Declare(ctxOf(t), bourse.Queue{Name: "q", Replicas: 3}))
		c.ok(all[0].broker.Publish(ctxOf(t), bourse.Message{RoutingKey: "q"}))
		var backups []*heldBackup
		for _, in := range all {
			backups = append(backups, holdBackup(t, in))
		}
		c.ok(all[0].broker.Update(ctxOf(t), bourse.Queue{Name: "q", Replicas: 1}))
		c.settleUntil(replicated(1), all...)
		nodes := c.nodesOf(all[0], "q")
		time.Sleep(7 * time.Minute)
		for i, backup := range backups {
			if slices.Contains(nodes, all[i].node.Node()) {
				require.NoError(t, backup.finish(), "its replica has stayed")
			} else {
				require.ErrorIs(t, backup.finish(), bourse.ErrNoQuorum)
			}
		}
	})
}
