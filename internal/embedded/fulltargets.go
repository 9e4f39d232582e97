package embedded

import (
	"cmp"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/model"
)

// fullTargets holds the due messages of delay queues while their target is full. Each attempt writes its message to the log, and any number
// of messages can be due. If each had its own retries, they would keep the forwarder from all other work, and arrive in any order. So they
// wait in one backlog for each target, which is retried from its head. The forwarder's goroutine owns this type.
type fullTargets struct {
	forwarder *forwarder
	backlogs  map[model.QueueID]*targetBacklog
}

// targetBacklog is retried in rounds. The size of a round follows from how many messages of the last one the target has taken.
type targetBacklog struct {
	refused []forwardTask // in earlier rounds; they precede waiting
	waiting []forwardTask

	tried, refusals int // in the last round
	unanswered      int // proposals of the last round
	pause           time.Duration
}

const (
	minRoundPause = 10 * time.Millisecond
	maxRoundPause = 4 * time.Second
	maxRoundSize  = 256
)

// defers adds m to a backlog without an attempt, if that is the backlog of its only target. It reports whether it has.
func (t *fullTargets) defers(m *move) bool {
	if m.task.backlog != nil || len(m.targets) != 1 || t.backlogs[m.targets[0]] == nil || !m.from.IsDelayQueue() {
		return false
	}
	t.add(m, m.targets[0])
	return true
}

// add adds m to the backlog of a full target.
func (t *fullTargets) add(m *move, target model.QueueID) {
	b := t.backlogs[target]
	if b == nil {
		b = &targetBacklog{pause: minRoundPause}
		t.backlogs[target] = b
		t.schedule(target, b)
		if m.task.backlog == nil {
			broker := t.forwarder.broker
			broker.Log.Warn("delayed messages are due, and wait for room in a full queue",
				"exchange", m.from.DeadLetter.Exchange, "queue", broker.Routes.Load().NameOf(target))
		}
	}
	if m.task.backlog != b {
		b.waiting = append(b.waiting, m.task)
		return
	}
	b.refused = append(b.refused, m.task)
	b.refusals++
}

func (t *fullTargets) schedule(target model.QueueID, b *targetBacklog) {
	f := t.forwarder
	f.broker.Clock.AfterFunc(b.pause, func() { f.call(func() { t.retry(target, b) }) })
}

// retry runs a round. A message that is not refused counts as taken, so a backlog also ends if its messages or its target are gone.
func (t *fullTargets) retry(target model.QueueID, b *targetBacklog) {
	if b.unanswered > 0 {
		b.pause = min(2*b.pause, maxRoundPause)
		t.schedule(target, b)
		return
	}
	if len(b.refused)+len(b.waiting) == 0 {
		delete(t.backlogs, target)
		return
	}
	round := b.nextRound()
	for i := 0; i < len(round) && t.forwarder.Ctx.Err() == nil; i++ {
		round[i].backlog = b
		t.forwarder.forward(&round[i])
	}
	t.schedule(target, b)
}

// nextRound removes the tasks of the next round from b, and sets the pause after it.
func (b *targetBacklog) nextRound() []forwardTask {
	size := b.tried - b.refusals
	b.pause = min(2*b.pause, maxRoundPause)
	if size > 0 {
		b.pause = minRoundPause
	}
	if b.refusals == 0 {
		size *= 2
	}
	size = min(max(size, 1), maxRoundSize)

	slices.SortFunc(b.refused, func(x, y forwardTask) int {
		return cmp.Or(cmp.Compare(x.Arrived, y.Arrived), cmp.Compare(x.Seq, y.Seq))
	})
	again := min(size, len(b.refused))
	fresh := min(size-again, len(b.waiting))
	round := slices.Concat(b.refused[:again], b.waiting[:fresh])
	b.refused = b.refused[again:]
	b.waiting = b.waiting[fresh:]
	b.tried = len(round)
	b.refusals = 0
	return round
}
