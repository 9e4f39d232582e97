package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/test/enginetest"
	"github.com/boursemq/bourse/replicate/internal/group"
)

// lead makes node i lead the group; the logs are those of the nodes.
func (c *cluster) lead(groupID uint64, i int, logs []logapi.Log) bool {
	var asked time.Time
	return poll(func() bool {
		if accepting(logs[i]) {
			return true
		}
		leader := c.nodes[i].Leader(groupID)
		if leader != 0 && leader != c.cfgs[i].NodeID && time.Since(asked) > 6*c.cfgs[i].RTT {
			asked = time.Now()
			_ = c.nodes[leader-1].MoveLeader(groupID, c.cfgs[i].NodeID)
		}
		return false
	})
}

// asEngine makes the cluster look like one engine to the suite: the suite's machine is on
// the first node, which is made to lead, and the others follow with machines of their own.
type asEngine struct {
	*cluster
	mu   sync.Mutex
	logs map[uint64][]logapi.Log
}

func (e *asEngine) Placement() logapi.Placement { return e.nodes[0].Placement() }

func (e *asEngine) Base() logapi.Engine { return e }

func (e *asEngine) Open(ctx context.Context, groupID uint64, m logapi.Machine) (logapi.Log, error) {
	var logs []logapi.Log
	for i, n := range e.nodes {
		use := m
		if i > 0 {
			use = enginetest.NewMachine()
		}
		l, err := n.Open(ctx, groupID, use)
		if err != nil {
			for _, l := range logs {
				_ = l.Close()
			}
			return nil, err
		}
		logs = append(logs, l)
	}
	if !e.lead(groupID, 0, logs) {
		return nil, fmt.Errorf("node 1 does not lead group %d", groupID)
	}
	e.mu.Lock()
	e.logs[groupID] = logs
	e.mu.Unlock()
	return &asLog{logs[0], logs[1:]}, nil
}

func (e *asEngine) Close() error {
	var errs []error
	for _, n := range e.nodes {
		errs = append(errs, n.Close())
	}
	return errors.Join(errs...)
}

// asLog is the leader's log; its Close closes the followers' behind it.
type asLog struct {
	logapi.Log
	followers []logapi.Log
}

func (l *asLog) Close() error {
	errs := make([]error, 1+len(l.followers))
	errs[0] = l.Log.Close()
	var wg sync.WaitGroup
	for i, f := range l.followers {
		wg.Add(1)
		go func() {
			defer wg.Done()
			errs[1+i] = f.Close()
		}()
	}
	wg.Wait()
	return errors.Join(errs...)
}

// TestEngine runs the conformance suite on three nodes.
func TestEngine(t *testing.T) {
	t.Parallel()
	for _, c := range enginetest.Cases() {
		simulateCase(t, c.Name, func(t *testing.T) { c.Run(t, engineHarness(newCluster(t))) })
	}
}

func engineHarness(c *cluster) enginetest.Harness {
	var e *asEngine
	log := func(groupID uint64, i int) *group.Log {
		e.mu.Lock()
		defer e.mu.Unlock()
		return e.logs[groupID][i].(*group.Log)
	}
	return enginetest.Harness{
		Open: func() (bourse.Engine, error) {
			clear(c.nodes)
			e = &asEngine{cluster: c, logs: map[uint64][]logapi.Log{}}
			return e, c.start()
		},
		Snapshot: func(groupID uint64) error {
			for _, n := range c.nodes {
				if err := snapshotGroup(n, groupID); err != nil {
					return err
				}
			}
			return nil
		},
		Follower: func(groupID uint64) (logapi.Log, error) { return log(groupID, 1), nil },
		Held:     func(groupID uint64) int { return log(groupID, 0).Replica().Bodies().Len() },
		LateLead: true,
		Patience: hangTimeout,
	}
}
