package client

import (
	"maps"
	"slices"
	"sync"

	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// scheduleNames are the schedules that this process has declared. A broker holds its schedules after a start until a program declares them,
// and a program does not know that its server has restarted. Declaring them again would bring back those that were deleted meanwhile.
type scheduleNames struct {
	mu  sync.Mutex // leaf lock
	all map[string]bool
}

func (n *scheduleNames) add(names []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.all == nil || len(n.all) > 2*machine.MaxSchedules { // most of them are deleted, and forgetting one only delays its run
		n.all = map[string]bool{}
	}
	for _, name := range names {
		n.all[name] = true
	}
}

// declared notes the schedules among ds if err is nil, and returns err.
func (n *scheduleNames) declared(err error, ds ...machine.Declaration) error {
	for _, d := range ds {
		if s, ok := d.(machine.Schedule); ok && err == nil {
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
		post(s, protocol.ReleaseSchedules, protocol.Schedules{Schedules: names})
	}
}

func (c *Client) ReleaseSchedules(names []string) {
	c.schedules.add(names)
	if s := c.current(); s != nil {
		c.announceSchedules(s)
	}
}
