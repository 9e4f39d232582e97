package embedded

import (
	"cmp"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

// fullTargets holds dead letters, and the due messages of delay queues, while a target in their own replica is full. Each attempt writes
// its message to the log, and any number of messages can wait. If each had its own retries, they would keep the forwarder from all other
// work, and arrive in any order. So they wait in one backlog for each target, which is retried from its head. The forwarder's goroutine
// owns this type.
type fullTargets struct {
	forwarder *forwarder
	backlogs  map[model.QueueID]*targetBacklog

	warned      []model.QueueID // the targets that were logged since warnedSince
	warnedSince model.Instant
}

// targetBacklog is retried in rounds. The size of a round follows from how many messages of the last one the target has taken.
type targetBacklog struct {
	target model.QueueID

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

// defers reports whether m has to wait for a target without an attempt, since other messages wait for it. m is then in its backlog.
func (t *fullTargets) defers(m *move, target model.QueueID) bool {
	if b := t.backlogs[target]; b == nil || b == m.task.backlog || target == m.task.Queue {
		return false
	}
	t.add(m, target)
	return true
}

// add adds m to the backlog of a full target, unless it is there.
func (t *fullTargets) add(m *move, target model.QueueID) {
	progress := m.task.shared()
	if slices.Contains(progress.waitsFor, target) {
		return
	}
	progress.waitsFor = append(progress.waitsFor, target)
	b := t.backlogs[target]
	if b == nil {
		b = &targetBacklog{target: target, pause: minRoundPause}
		t.backlogs[target] = b
		t.schedule(b)
		t.warn(&m.from, target)
	}
	if m.task.backlog != b {
		b.waiting = append(b.waiting, m.task)
		return
	}
	b.refused = append(b.refused, m.task)
	b.refusals++
}

// warn logs a full target, at most once in flushEvery. Its backlog may end and begin many times a second.
func (t *fullTargets) warn(source *model.QueueDef, target model.QueueID) {
	broker := t.forwarder.broker
	if now := broker.Now(); now-t.warnedSince > model.Instant(flushEvery) {
		t.warnedSince = now
		t.warned = nil
	}
	if slices.Contains(t.warned, target) {
		return
	}
	t.warned = append(t.warned, target)
	name := broker.Routes.Load().NameOf(target)
	if source.IsDelayQueue() {
		broker.Log.Warn("delayed messages are due, and wait for room in a full queue",
			"exchange", source.DeadLetter.Exchange, "queue", name)
		return
	}
	err := errtext.Errorf("queue %q: %w", name, backend.ErrQueueFull)
	broker.Log.Warn("a dead letter cannot be moved now", "queue", source.Name, "err", err)
}

func (t *fullTargets) schedule(b *targetBacklog) {
	f := t.forwarder
	f.broker.Clock.AfterFunc(b.pause, func() { f.call(func() { t.retry(b) }) })
}

// retry runs a round. A message that is not refused counts as taken, so a backlog also ends if its messages or its target are gone.
func (t *fullTargets) retry(b *targetBacklog) {
	if b.unanswered > 0 {
		b.pause = min(2*b.pause, maxRoundPause)
		t.schedule(b)
		return
	}
	if len(b.refused)+len(b.waiting) == 0 {
		delete(t.backlogs, b.target)
		return
	}
	round := b.nextRound()
	for i := 0; i < len(round) && t.forwarder.Ctx.Err() == nil; i++ {
		task := &round[i]
		task.backlog = b
		task.progress.waitsFor = slices.DeleteFunc(task.progress.waitsFor, func(id model.QueueID) bool { return id == b.target })
		t.forwarder.forward(task)
	}
	t.schedule(b)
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
