package prometheus

import "github.com/boursemq/bourse"

// groupState holds the gauges of the message groups of one queue, or of several queues together. It has no GroupID, since the metrics can
// be read without a login, and since groups are too many for a label.
type groupState struct {
	groups, paused, largestBacklog int
}

func (s *groupState) add(q *bourse.QueueStats) {
	s.groups += q.Groups
	s.paused += q.PausedGroups
	for i := range q.LargestGroups {
		s.largestBacklog = max(s.largestBacklog, q.LargestGroups[i].Backlog)
	}
}

// groups writes the gauges of the queues that have message groups.
func (t *textWriter) groups(queues []*queueSeries) {
	var grouped []*queueSeries
	for _, q := range queues {
		if q.state.groups != (groupState{}) {
			grouped = append(grouped, q)
		}
	}
	if len(grouped) == 0 {
		return
	}
	t.family("queue_groups", "gauge", "Message groups that have ready or delayed messages.")
	for _, q := range grouped {
		t.sample("", float64(q.state.groups.groups), q.label)
	}
	t.family("queue_groups_paused", "gauge", "Message groups that are paused.")
	for _, q := range grouped {
		t.sample("", float64(q.state.groups.paused), q.label)
	}
	t.family("queue_largest_group_backlog", "gauge", "Ready and delayed messages of the largest message group.")
	for _, q := range grouped {
		t.sample("", float64(q.state.groups.largestBacklog), q.label)
	}
}
