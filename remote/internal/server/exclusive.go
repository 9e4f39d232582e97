package server

import (
	"cmp"
	"context"
	"maps"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/route"
	"github.com/boursemq/bourse/internal/topology"
)

// exclusiveTimeout limits the wait for declaring or deleting exclusive queues. Only a cluster without a quorum takes that long.
const exclusiveTimeout = 10 * time.Second

// declare checks ds and calls change, which may create them. In the log an exclusive queue belongs to the server's broker, so the session
// records which ones belong to its client. For that it must learn the outcome, so the client cannot cancel such a change.
func (c *session) declare(ctx context.Context, ds []model.Declaration, change func(context.Context) error) error {
	var exclusive []string
	for _, d := range ds {
		if q, ok := d.(model.Settings); ok && q.Exclusive {
			exclusive = append(exclusive, q.Name)
		}
	}
	var brokerSession uint64
	if len(exclusive) > 0 {
		brokerSession = c.brokerSession()
		select {
		case c.exclusive <- struct{}{}:
			defer func() { <-c.exclusive }()
		case <-ctx.Done():
			return ctx.Err()
		}
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.Background(), exclusiveTimeout)
		defer cancel()
	}
	if err := c.mayDeclareAll(ctx, ds, false); err != nil {
		return err
	}
	err := change(ctx)
	if len(exclusive) > 0 {
		ownErr := c.own(exclusive, brokerSession) // a change that has failed may have declared queues too
		err = cmp.Or(err, ownErr)
	}
	return err
}

func (c *session) own(names []string, brokerSession uint64) error {
	ctx, cancel := context.WithTimeout(context.Background(), exclusiveTimeout)
	defer cancel()
	t, err := c.backend.Topology(ctx)
	if err != nil {
		return backend.UnknownOutcome(err)
	}
	addedIn := c.brokerSession()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.addedIn = addedIn
	if c.owned == nil {
		c.owned = map[model.QueueID]string{}
	}
	if len(c.owned) == 0 {
		c.ownedIn = brokerSession
	}
	maps.DeleteFunc(c.owned, func(id model.QueueID, _ string) bool { return t.Deleted(id) })
	for _, name := range names {
		if def, ok := t.Queue(name); ok && def.Exclusive {
			c.owned[def.ID] = name
		}
	}
	return nil
}

// brokerSession returns a number that changes when the server's own broker loses its exclusive queues.
func (c *session) brokerSession() uint64 {
	if relayed, ok := c.backend.(backend.Remote); ok {
		return relayed.Sessions()
	}
	return uint64(c.backend.Session())
}

// lostOwned reports whether the client's exclusive queues have ended with a session of the server's broker. Only the end of its own session
// tells the client of that.
func (c *session) lostOwned() bool {
	c.mu.Lock()
	owns, since := len(c.owned) > 0, c.ownedIn
	c.mu.Unlock()
	return owns && c.brokerSession() != since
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
	c.exclusive <- struct{}{}
	defer func() { <-c.exclusive }()
	if c.brokerSession() != addedIn { // The queues end with that session. Without a quorum, each client in turn would wait in vain.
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
