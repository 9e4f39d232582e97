package cli

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/advice"
)

// state returns the input of package advice.
func (v clusterView) state() advice.Cluster {
	c := advice.Cluster{
		Voters: v.Voters, Replicas: v.Replicas, MostReplicas: v.MostReplicas, MovesPaused: v.MovesPaused, Stopped: v.Stopped,
	}
	for _, m := range v.Members {
		c.Members = append(c.Members, engine.MemberStats{
			Node: m.id(), Name: m.Name, State: engine.MemberState(m.State), Role: engine.MemberRole(m.Role), Stage: m.Stage,
			Demotable: m.Demotable, Replicas: m.Replicas,
		})
	}
	return c
}

func (m clusterMember) id() uint64 {
	id, _ := strconv.ParseUint(m.Node, 10, 64) // the API has only numbers there
	return id
}

func (m clusterMember) isLeaving() bool {
	return m.Stage == engine.StageLeaving || m.Stage == engine.StageRemoving
}

// warningPause is how long a person gets to interrupt a change after a warning.
const warningPause = 5 * time.Second

// warn prints a warning, if there is one. It never asks a question, since a script may run in a terminal too. But in a terminal it pauses
// without -yes, for at most half of the time that the command has left.
func (c *call) warn(warning string, yes bool) error {
	if warning == "" {
		return nil
	}
	c.note("warning: %s", warning)
	if yes || !isTerminal(c.errs) {
		return nil
	}
	wait := warningPause
	if deadline, ok := c.ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)/2).Truncate(time.Second)
	}
	if wait > 0 {
		c.note("continuing in %v; press Ctrl-C to stop, or pass -yes to skip this pause", wait)
	}
	if !pause(c.ctx, wait) {
		return errors.New("interrupted; nothing was changed")
	}
	return nil
}

// shortestWait is the least time that a command with -wait gets, so that a very short -wait still gets one answer.
const shortestWait = 2 * time.Second

// within is reading for a command that must end within wait or, if that is 0, within -timeout. The time includes connecting.
func (c *call) within(wait time.Duration, f func(*apiClient) error) error {
	outer := c.ctx
	defer func() { c.ctx = outer }()
	var cancel context.CancelFunc
	if wait > 0 {
		c.ctx, cancel = context.WithTimeoutCause(outer, max(wait, shortestWait), fmt.Errorf("-wait of %v has expired", wait))
	} else {
		c.ctx, cancel = withTimeout(outer, c.timeout)
	}
	defer cancel()
	return c.reading(f)
}
