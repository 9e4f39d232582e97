package admin

import (
	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apierror"
	"github.com/boursemq/bourse/admin/internal/apijson"
)

// The routes of message groups take the ID of a group in the query, and never in the path. Clients and proxies resolve ".." in a path, so
// /queues/mail/groups/../pause would pause the whole queue.

const defaultLargestGroups = 10

type groupJSON struct {
	ID        string               `json:"group_id"`
	Backlog   int                  `json:"backlog"`
	Share     float64              `json:"share"`
	Ready     int                  `json:"ready"`
	Delayed   int                  `json:"delayed"`
	Unacked   int                  `json:"unacked"`
	Suspended int                  `json:"suspended,omitempty"`
	Oldest    apijson.Millis       `json:"oldest_ms"`
	Paused    bool                 `json:"paused"`
	Full      bool                 `json:"full"`
	Limits    *apijson.GroupLimits `json:"limits,omitempty"`
}

type groupListJSON struct {
	Groups []groupJSON `json:"groups"`
	Next   string      `json:"next,omitempty"`
}

// groupsToJSON converts groups of the queue that r names, and relates them to its backlog and its settings.
func groupsToJSON(r *request, groups []bourse.GroupStats) []groupJSON {
	list := make([]groupJSON, len(groups))
	if len(groups) == 0 {
		return list
	}
	stats, _ := r.read.QueueStats(r.name)
	settings, _ := r.read.Queue(r.name)
	for i, g := range groups {
		// The queue was read a moment after the group, and may have shrunk since.
		whole := max(stats.Ready+stats.Delayed-stats.Suspended, g.Backlog, 1)
		list[i] = groupJSON{
			ID: g.ID, Backlog: g.Backlog, Share: float64(g.Backlog) / float64(whole), Ready: g.Ready, Delayed: g.Delayed,
			Unacked: g.Unacked, Suspended: g.Suspended, Oldest: apijson.Age(g.Oldest), Paused: g.Paused,
			Limits: apijson.EncodeGroupLimits(g.Limits),
			Full:   settings.GroupMaxMessages > 0 && int64(g.Backlog) >= settings.GroupMaxMessages,
		}
	}
	return list
}

// groupID returns the parameter group_id, which is required. An error goes to r.paramErr.
func (r *request) groupID() string {
	id := r.query.Get("group_id")
	if id == "" {
		r.reject(apierror.Invalid("group_id", "is missing or empty, want the ID of a message group, as in ?group_id=acme"))
	}
	return id
}

func (s *server) listLargestGroups(r *request) (any, error) {
	limit := r.number("limit", defaultLargestGroups, 1, bourse.MaxListedGroups)
	if r.paramErr != nil {
		return nil, r.paramErr
	}
	groups, err := s.b.LargestGroups(r.ctx, r.name, limit)
	if err != nil {
		return nil, err
	}
	return groupListJSON{Groups: groupsToJSON(r, groups)}, nil
}

func (s *server) listConfiguredGroups(r *request) (any, error) {
	limit := r.number("limit", defaultLimit, 1, bourse.MaxListedGroups)
	if r.paramErr != nil {
		return nil, r.paramErr
	}
	// One group more than the page holds shows whether there is a next page. The largest page has no room for it, and assumes so.
	asked := min(limit+1, bourse.MaxListedGroups)
	groups, err := s.b.ConfiguredGroups(r.ctx, r.name, r.query.Get("after"), asked)
	if err != nil {
		return nil, err
	}
	var next string
	if len(groups) == asked {
		groups = groups[:limit]
		next = groups[limit-1].ID
	}
	return groupListJSON{Groups: groupsToJSON(r, groups), Next: next}, nil
}

func (s *server) getGroup(r *request) (any, error) {
	id := r.groupID()
	if r.paramErr != nil {
		return nil, r.paramErr
	}
	g, err := s.b.GroupStats(r.ctx, r.name, id)
	if err != nil {
		return nil, err
	}
	return groupsToJSON(r, []bourse.GroupStats{g})[0], nil
}

func (s *server) pauseGroup(r *request) (any, error) {
	id := r.groupID()
	if err := r.checkNoBody(); err != nil {
		return nil, err
	}
	return nil, s.b.PauseGroup(r.ctx, r.name, id)
}

func (s *server) resumeGroup(r *request) (any, error) {
	id := r.groupID()
	if err := r.checkNoBody(); err != nil {
		return nil, err
	}
	return nil, s.b.ResumeGroup(r.ctx, r.name, id)
}

func (s *server) putGroupLimits(r *request) (any, error) {
	id := r.groupID()
	if r.paramErr != nil {
		return nil, r.paramErr
	}
	var j apijson.GroupLimits
	if _, err := r.decodeRequired(maxRequestBytes, &j, `{"concurrency": 2}, or {} for the limits of the queue`); err != nil {
		return nil, err
	}
	return nil, s.b.SetGroupLimits(r.ctx, r.name, id, j.Limits())
}
