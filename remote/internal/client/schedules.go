package client

import (
	"maps"
	"slices"
	"sync"

	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// scheduleNames records the schedules that this process has declared, so that it can release them at a restarted server. After a start, a
// broker holds back its schedules until a program declares them, but the program does not know that its server has restarted. Only the
// names are sent, because declaring the schedules again would bring back those that were deleted meanwhile.
type scheduleNames struct {
	mu  sync.Mutex // leaf lock
	all map[string]bool
}

func (n *scheduleNames) add(names []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.all == nil || len(n.all) > 2*model.MaxSchedules { // most are deleted by now, and forgetting one only delays its run
		n.all = map[string]bool{}
	}
	for _, name := range names {
		n.all[name] = true
	}
}

// declared records the schedules among ds if err is nil, and returns err.
func (n *scheduleNames) declared(err error, ds ...model.Declaration) error {
	for _, d := range ds {
		if s, ok := d.(model.Schedule); ok && err == nil {
			n.add([]string{s.Name})
		}
	}
	return err
}

func (c *Client) announceSchedules(s *session) {
	c.schedules.mu.Lock()
	names := slices.Sorted(maps.Keys(c.schedules.all))
	c.schedules.mu.Unlock()
	if len(names) > 0 {
		sessionCallAsync(s, protocol.ReleaseSchedules, protocol.Schedules{Schedules: names})
	}
}

func (c *Client) ReleaseSchedules(names []string) {
	c.schedules.add(names)
	if s := c.current(); s != nil {
		c.announceSchedules(s)
	}
}
