package cluster

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: nodes that stop together commit their last acks first, and no stop waits in vain. Method: nodes in virtual time, each with
// publishers and workers.

// keepAllBusy makes each instance publish to the queues and work on them, until its broker closes. A job takes works(i) on instance i. The
// result waits for the publishers, and returns how many handlers have succeeded.
func (c *cluster) keepAllBusy(all []*instance, queues []string, works func(i int) time.Duration) (handled func() uint64) {
	var done atomic.Uint64
	var publishers sync.WaitGroup
	ctx := ctxOf(c.tb)
	testkit.NetworkOf(c.tb).SlowDown()
	for i, in := range all {
		for _, queue := range queues {
			_, err := in.broker.StartWork(ctx, queue, func(ctx context.Context, d *bourse.Delivery) error {
				<-time.After(works(i))
				if works(i) > time.Second { // a proxy asks its host for both, and a host that has finished answers only the second
					brief, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
					defer cancel()
					_, _ = in.broker.CurrentStats(brief, queue)
					if _, err := d.Progress(ctx); err != nil {
						c.tb.Errorf("a draining handler: %v", err)
					}
				}
				done.Add(1)
				return nil
			}, bourse.WorkOptions{Concurrency: 4})
			c.ok(err)
			publishers.Go(func() {
				for in.broker.Publish(ctx, bourse.Message{RoutingKey: queue}) == nil {
					<-time.After(20 * time.Millisecond) // a single replica confirms in no virtual time
				}
			})
		}
	}
	passes(500 * time.Millisecond)
	return func() uint64 {
		publishers.Wait()
		return done.Load()
	}
}

func TestNodesThatStopTogetherConfirmTheirAcks(t *testing.T) {
	for name, test := range map[string]struct {
		nodes, replicas int
		shutdown        bool
		gap             time.Duration // between two stops
		lastWorks       time.Duration // how long the handlers of the last node take
	}{
		"Close":                         {nodes: 3, replicas: 3},
		"Close with gaps":               {nodes: 3, replicas: 3, gap: 700 * time.Millisecond},
		"Close with one replica":        {nodes: 3, replicas: 1},
		"Close of five with gaps":       {nodes: 5, replicas: 5, gap: 300 * time.Millisecond},
		"Close with proxies":            {nodes: 5, replicas: 3, gap: 20 * time.Millisecond},
		"Shutdown with slow handlers":   {nodes: 3, replicas: 3, shutdown: true, lastWorks: 8 * time.Second},
		"Shutdown with slow proxies":    {nodes: 5, replicas: 3, shutdown: true, lastWorks: 3 * time.Second, gap: 100 * time.Millisecond},
		"Shutdown with the only copies": {nodes: 3, replicas: 1, shutdown: true, lastWorks: 3 * time.Second},
	} {
		simulateSample(t, 8, name, func(t *testing.T) {
			c := newJoinCluster(t, test.nodes, max(3, test.replicas))
			c.base.Replicas = test.replicas
			c.base.Groups = 3
			all, queues := c.launch(), queueNames(3)
			c.declareAll(all[0], 0, queues...)
			c.settle(all...)
			handled := c.keepAllBusy(all, queues, func(i int) time.Duration {
				if i == len(all)-1 {
					return max(test.lastWorks, time.Millisecond)
				}
				return time.Millisecond
			})

			began, errs := time.Now(), make([]error, len(all))
			together(len(all), func(i int) {
				<-time.After(time.Duration(i)*test.gap + time.Microsecond)
				if test.shutdown {
					errs[i] = all[i].broker.Shutdown(ctxOf(t))
				} else {
					errs[i] = all[i].broker.Close()
				}
			})
			require.NoError(t, errors.Join(errs...))
			require.Less(t, time.Since(began), time.Duration(len(all))*test.gap+test.lastWorks+3*time.Second)
			for _, in := range all {
				require.NoFileExists(t, filepath.Join(in.cfg.Dir, datadir.SettlementsFile))
			}
			if want := handled(); test.shutdown { // Close does not wait for handlers, and refuses their acks
				c.restart(all)
				require.Equal(t, want, ackedIn(t, all[0], queues))
			}
		})
	}
}

func ackedIn(t *testing.T, in *instance, queues []string) (acked uint64) {
	for _, queue := range queues {
		s, err := in.broker.CurrentStats(ctxOf(t), queue)
		require.NoError(t, err)
		acked += s.Acked
	}
	return acked
}

// A node that only calls HandOver looks like one whose stop hangs: it never says that it has finished.
func TestAStopWaitsOnlyWhileThatHelps(t *testing.T) {
	const ownStop = 500 * time.Millisecond // to commit the last commands and to hand over
	for name, test := range map[string]struct {
		nodes       int
		before      func(all []*instance)
		timeout     time.Duration
		least, most time.Duration
	}{
		"in a rolling restart":     {nodes: 3, before: func([]*instance) {}, most: ownStop},
		"beside a majority":        {nodes: 5, before: func(all []*instance) { all[1].node.HandOver() }, most: ownStop},
		"beside a stopped member":  {nodes: 3, before: func(all []*instance) { all[1].stop() }, most: time.Second + ownStop},
		"beside a stop that hangs": {nodes: 3, before: handOverOthers, least: 20 * time.Second, most: 20*time.Second + ownStop},
		"until its context ends":   {nodes: 3, before: handOverOthers, timeout: time.Second, least: time.Second, most: time.Second + 2*defaultRTT},
		"until the others are gone": {nodes: 3, least: 2 * time.Second, most: 4 * time.Second, before: func(all []*instance) {
			handOverOthers(all)
			for _, in := range all[1:] {
				time.AfterFunc(2*time.Second+defaultRTT, partsOf(in.node).transport.Disconnect)
			}
		}},
	} {
		simulateSample(t, 3, name, func(t *testing.T) {
			c := newJoinCluster(t, test.nodes, test.nodes)
			all := c.form()
			c.put(all[0], "jobs", 1)
			c.take(all[0], "jobs", 1)
			test.before(all)
			passes(defaultRTT)
			ctx, cancel := context.WithTimeout(t.Context(), cmp.Or(test.timeout, time.Minute))
			defer cancel()
			began := time.Now()
			require.NoError(t, all[0].broker.Shutdown(ctx))
			require.WithinRange(t, time.Now(), began.Add(test.least), began.Add(test.most))
		})
	}
}

func handOverOthers(all []*instance) {
	for _, in := range all[1:] {
		in.node.HandOver()
	}
}
