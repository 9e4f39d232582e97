package server

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/topology"
)

// exclusiveTimeout limits the deletion of exclusive queues. A declaration gets at least as long, and more while its client still waits.
const exclusiveTimeout = 10 * time.Second

// declare checks ds and calls change, which may create them. In the log an exclusive queue belongs to the server's broker, so the session
// records which ones belong to its client. For that it must learn the outcome, so the client cannot cancel such a change at once.
func (c *session) declare(ctx context.Context, ds []model.Declaration, change func(context.Context) error) error {
	var exclusive []string
	for _, d := range ds {
		if q, ok := d.(model.Settings); ok && q.Exclusive {
			exclusive = append(exclusive, q.Name)
		}
	}
	var tenure uint64
	if len(exclusive) > 0 {
		tenure = backend.Tenure(c.backend)
		unlock, err := c.exclusive.Lock(ctx, exclusive...)
		if err != nil {
			return err
		}
		defer unlock()
		var cancel context.CancelFunc
		ctx, cancel = lastingAtLeast(ctx, exclusiveTimeout)
		defer cancel()
	}
	if err := c.mayDeclareAll(ctx, ds, false); err != nil {
		return err
	}
	err := change(ctx)
	if len(exclusive) > 0 {
		ownErr := c.own(exclusive, tenure) // a change that has failed may have declared queues too
		err = cmp.Or(err, ownErr)
	}
	return err
}

// lastingAtLeast returns a context that ends with ctx, but no sooner than after d.
func lastingAtLeast(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	lasting, cancel := context.WithCancel(context.Background())
	timer := time.AfterFunc(d, func() { // its goroutine ends with either context
		select {
		case <-ctx.Done():
			cancel()
		case <-lasting.Done():
		}
	})
	return lasting, func() {
		timer.Stop()
		cancel()
	}
}

func (c *session) own(names []string, tenure uint64) error {
	ctx, cancel := context.WithTimeout(context.Background(), exclusiveTimeout)
	defer cancel()
	t, err := c.backend.Topology(ctx)
	if err != nil {
		return backend.UnknownOutcome(err)
	}
	addedIn := backend.Tenure(c.backend)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.addedIn = addedIn
	if c.owned == nil {
		c.owned = map[model.QueueID]string{}
	}
	if len(c.owned) == 0 {
		c.ownedIn = tenure
	}
	maps.DeleteFunc(c.owned, func(id model.QueueID, _ string) bool { return t.Deleted(id) })
	for _, name := range names {
		if def, ok := t.Queue(name); ok && def.Exclusive {
			c.owned[def.ID] = name
		}
	}
	return nil
}

// lostOwned reports whether the client's exclusive queues have ended with a tenure of the server's broker. Only the end of its own session
// tells the client of that.
func (c *session) lostOwned() bool {
	c.mu.Lock()
	owns, since := len(c.owned) > 0, c.ownedIn
	c.mu.Unlock()
	return owns && backend.Tenure(c.backend) != since
}

// deleteOwned deletes the exclusive queues of a session whose calls have ended.
func (c *session) deleteOwned() {
	c.mu.Lock()
	owned, addedIn := c.owned, c.addedIn
	c.owned = nil
	c.mu.Unlock()
	if len(owned) == 0 {
		return
	}
	unlock, _ := c.exclusive.Lock(context.Background(), slices.Collect(maps.Values(owned))...) // only the end of the context fails it
	defer unlock()
	if backend.Tenure(c.backend) != addedIn { // The queues have ended with it. Without a quorum, each client in turn would wait in vain.
		return
	}
	if err := c.deleteQueues(owned); err != nil && c.ctx.Err() == nil {
		c.log.Warn("the exclusive queues of a client were not deleted, and stay until the broker closes", "client", c.who.ID, "err", err)
	}
}

func (c *session) deleteQueues(owned map[model.QueueID]string) error {
	ctx, cancel := context.WithTimeout(context.Background(), exclusiveTimeout)
	defer cancel()
	t, err := c.backend.Topology(ctx)
	if err != nil {
		return err
	}
	var ds []model.Declaration
	for id, name := range owned {
		if !t.Deleted(id) {
			ds = append(ds, model.Settings{Name: name})
		}
	}
	return c.backend.Delete(ctx, 0, ds)
}

// checkLock returns ErrLocked if a queue is exclusive to another client, or to the server's own broker.
func (c *session) checkLock(ctx context.Context, queue string) error {
	t, err := c.backend.Topology(ctx)
	if err != nil {
		return err
	}
	return c.checkLockIn(t, queue)
}

func (c *session) checkLockIn(t *topology.Topology, queue string) error {
	def, _ := t.Queue(queue)
	if !def.Exclusive {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, own := c.owned[def.ID]; !own {
		return engine.ErrLocked
	}
	return nil
}

func (c *session) checkLocks(ctx context.Context, ds []model.Declaration) error {
	t, err := c.backend.Topology(ctx)
	if err != nil {
		return err
	}
	for _, d := range ds {
		var name string
		switch d := d.(type) {
		case model.Settings:
			name = d.Name
		case route.Binding:
			name = d.Queue
		}
		if err := c.checkLockIn(t, name); err != nil {
			return errtext.Errorf("queue %q: %w", name, err)
		}
	}
	return nil
}
