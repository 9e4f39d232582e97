package history

import "slices"

// CheckLoops judges the messages of the queues that plain Subscribe loops consume, which fail no message. It judges the deliveries from
// events[from] on. That must be a moment without failures on their way, and so must the end of the history.
func CheckLoops(events []Event, from int, queues []string) []string {
	c := loopCheck{queues: queues, messages: map[string]*loopMessage{}, absent: map[int]bool{}}
	for i, e := range events {
		if e.Kind == Absent {
			c.absent[e.Process] = true
		}
		if i >= from && (e.Kind == Absent || e.Kind == Late) {
			c.excused = true
		}
	}
	for i, e := range events {
		c.add(e, i >= from)
	}
	return c.Wrong
}

type loopCheck struct {
	Result
	queues   []string
	messages map[string]*loopMessage // by name
	absent   map[int]bool            // by process
	excused  bool                    // any message may fail, since the history cannot tell which process has prefetched it
}

// loopMessage is what has happened to a message so far.
type loopMessage struct {
	queue      string
	seen, dead bool
	ack        Event // the last one that returned nil; zero if there is none
}

func (c *loopCheck) add(e Event, judged bool) {
	if (e.Kind == Tried || e.Kind == Got) && slices.Contains(c.queues, e.Queue) && c.messages[e.Name] == nil {
		c.messages[e.Name] = &loopMessage{queue: e.Queue}
	}
	m := c.messages[e.Name]
	switch {
	case m == nil || m.dead:
	case e.Kind == Acked:
		m.ack = e
	case e.Kind == Got:
		m.dead = e.Queue != m.queue
		if judged {
			c.checkDelivery(m, e)
		}
		m.seen = true
	}
}

func (c *loopCheck) checkDelivery(m *loopMessage, d Event) {
	switch {
	case !m.seen && (m.dead || d.Failures > 0) && !c.excused:
		c.wrongf(46, d, "has failed, although no program has seen it and no process could be taken for dead")
	case m.ack.Kind != "" && !c.absent[m.ack.Process]:
		c.wrongf(47, d, "has come back, although its ack at member %d returned nil", m.ack.Member)
	}
}
