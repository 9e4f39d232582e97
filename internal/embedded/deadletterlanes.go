package embedded

import (
	"errors"
	"slices"
	"time"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// lanes brings dead letters, and the due messages of delay queues, to queues that are in other replicas or may be full. Each source queue
// has a lane to each such target, so a target that is slow, full or stopped holds up only its own lanes. The forwarder's goroutine owns
// this type.
//
// A lane sends its dead letters in windows, one window at a time, and each on a goroutine of its own. It goes on behind the last dead
// letter that the target has stored, and the target stores none of a window behind one that it has refused. A new leader sends the same
// dead letters in the same order. So they arrive in order, however the windows of two leaders interleave.
//
// Only the messages of a window are in memory. The others are read and routed again when their window begins.
type lanes struct {
	forwarder *forwarder
	byKey     map[laneKey]*lane
	inbound   map[*replica.Replica]*inbound
}

type laneKey struct{ source, target model.QueueID }

// lateSources is the source of the lane that late dead letters share. deadLetterOrder has put them in order across queues.
const lateSources model.QueueID = 0

type lane struct {
	target  model.QueueID
	keys    []laneKey     // under which lanes.byKey has it
	waiting []forwardTask // in order; those of the window stay here until they have an outcome

	size     int           // how many dead letters the next window may have
	failures int           // windows in a row that have ended with an error
	pause    time.Duration // the last pause for room, or 0 if the target has stored a message since
	paused   bool
	watchers []func() // called after the next window
}

// inbound is the windows that are on their way to one replica.
type inbound struct {
	bytes   int
	waiting []*lane // for bytes to fall below maxInboundBytes
}

const (
	firstWindowSize = 16
	maxWindowSize   = 2048

	// A window ends with the message that exceeds maxWindowBytes. No window to a replica begins while maxInboundBytes are on their way.
	maxWindowBytes  = 1 << 20
	maxInboundBytes = 8 << 20
	// transferOverhead is about the memory that a dead letter in a window takes beside its message.
	transferOverhead = 1 << 10

	// Each attempt writes its message to the log, so the pause before the next window grows while a target stays full.
	minFullPause = 10 * time.Millisecond
	maxFullPause = 4 * time.Second
)

// window is the first dead letters of a lane.
type window struct {
	lane      *lane
	to        *replica.Replica
	moves     []*move
	transfers []replica.Transfer // one for each move
	bytes     int

	// The outcome.
	done    int   // how many transfers have an outcome
	expired bool  // the target has expired, and has got none
	err     error // why none was sent
}

// carries reports whether m has to reach a target in its own replica through a lane. By itself it would overtake the dead letters of that
// lane, or take room that an earlier one was refused.
func (ls *lanes) carries(m *move, target model.QueueID) bool {
	if ls.find(&m.task, target) != nil {
		return true
	}
	def, _ := ls.forwarder.broker.Routes.Load().QueueByID(target)
	return def.Limited() && !def.Evicts()
}

// find returns the lane that a dead letter has to join, or nil if it needs a new one. A source stays in its lane until that is empty.
func (ls *lanes) find(task *forwardTask, target model.QueueID) *lane {
	if l := ls.byKey[laneKey{task.Queue, target}]; l != nil || !task.late {
		return l
	}
	return ls.byKey[laneKey{lateSources, target}]
}

// add adds m to the lane to a target. It must not be in that lane.
func (ls *lanes) add(m *move, target model.QueueID) {
	progress := m.task.shared()
	progress.inLanes = append(progress.inLanes, target)
	l := ls.find(&m.task, target)
	if l == nil {
		l = &lane{target: target, size: firstWindowSize}
		if m.task.late {
			ls.register(l, lateSources)
		}
		ls.forwarder.call(func() { ls.begin(l) }) // the dead letters that are queued by now join the first window
	}
	ls.register(l, m.task.Queue)
	task := m.task
	task.expected = false
	l.waiting = append(l.waiting, task)
}

func (ls *lanes) register(l *lane, source model.QueueID) {
	if key := (laneKey{source, l.target}); ls.byKey[key] == nil {
		ls.byKey[key] = l
		l.keys = append(l.keys, key)
	}
}

// begin begins the next window of a lane, or lets the lane wait for the memory.
func (ls *lanes) begin(l *lane) {
	f := ls.forwarder
	l.paused = false
	w := &window{lane: l, to: f.broker.Replicas.Of(l.target)}
	in := ls.inbound[w.to]
	if in != nil && in.bytes >= maxInboundBytes {
		in.waiting = append(in.waiting, l)
		return
	}
	ls.fill(w)
	if len(w.moves) == 0 {
		ls.end(w)
		return
	}
	if in == nil {
		in = new(inbound)
		ls.inbound[w.to] = in
	}
	in.bytes += w.bytes
	f.Go(func() { // ends with the answers, or with the forwarder, which waits for it
		w.send(f)
		f.call(func() {
			ls.end(w)
			ls.release(w, in)
		})
	})
}

// release passes the memory of a window on to the lanes that wait for it.
func (ls *lanes) release(w *window, in *inbound) {
	in.bytes -= w.bytes
	for len(in.waiting) > 0 && in.bytes < maxInboundBytes {
		next := in.waiting[0]
		in.waiting = in.waiting[1:]
		ls.begin(next)
	}
	if in.bytes == 0 {
		delete(ls.inbound, w.to)
	}
}

// fill reads, routes and encodes the first dead letters of a lane. Those that are no longer for its target leave the lane.
func (ls *lanes) fill(w *window) {
	f, l := ls.forwarder, w.lane
	seen := 0
	for ; seen < min(len(l.waiting), maxWindowSize) && len(w.moves) < l.size && w.bytes < maxWindowBytes; seen++ {
		task := &l.waiting[seen]
		m, err := f.prepare(task)
		wanted := m != nil && slices.Contains(m.targets, l.target) && !slices.Contains(m.holders(), l.target)
		if err == nil && wanted && w.to == nil {
			err = engine.ErrQueueGone
		}
		if err != nil {
			w.err = err
			break
		}
		if wanted {
			if !w.add(m) {
				break
			}
			continue
		}
		task.progress.leaveLane(l.target)
		if m != nil {
			m.send() // this adds to other lanes only
		}
	}
	l.waiting = l.waiting[seen-len(w.moves):]
	for i, m := range w.moves {
		l.waiting[i] = m.task
	}
	if len(w.moves) > 0 {
		w.err = nil // the next window begins with that dead letter
	}
}

// add adds m to w, unless one would be a copy and the other a move. Neither of those can name the other as its predecessor.
func (w *window) add(m *move) (added bool) {
	way := m.wayTo(w.lane.target)
	if len(w.transfers) > 0 && (way == replica.ByCopy) != (w.transfers[0].Way == replica.ByCopy) {
		return false
	}
	message := m.appendMessage(make([]byte, 0, m.storedSize()))
	m.dropContent()
	w.moves = append(w.moves, m)
	w.transfers = append(w.transfers, replica.Transfer{
		Source: m.source, ID: model.DeadLetterTransfer(m.task.Queue, m.task.Seq), Queue: w.lane.target, Message: message, Way: way,
	})
	w.bytes += cap(message) + transferOverhead
	return true
}

// send does all that waits for the target, and sets the outcome of w.
func (w *window) send(f *forwarder) {
	b, due := f.broker, model.Never
	for _, m := range w.moves {
		// The original must be durable first. Otherwise a power cut could lose it, but keep its copy or the effects of delivering the copy.
		w.err = m.source.Log.AwaitDurable(f.Ctx, m.task.Ref)
		if w.err != nil {
			return
		}
		due = min(due, m.dueUnlessExpected())
	}
	w.expired, w.err = f.prepareTarget(w.lane.target, due)
	if w.err == nil && !w.expired {
		w.done = b.storeTransfers(f.Ctx, w.to, w.transfers)
	}
}

// end acts on the outcome of a window, and arranges for the next one.
func (ls *lanes) end(w *window) {
	f, l := ls.forwarder, w.lane
	if w.err == nil {
		for i := range w.moves {
			l.waiting[i].expected = true
		}
	}
	left, full, err := ls.settle(w)
	clear(l.waiting[:left])
	l.waiting = l.waiting[left:]
	if left > 0 {
		l.failures = 0
		l.pause = 0
	}
	if left < len(w.moves) { // each message that is refused has been written to the log
		l.size = max(left, 1)
	} else {
		l.size = min(max(l.size, 4*left), maxWindowSize)
	}
	switch {
	case len(l.waiting) == 0:
		for _, key := range l.keys {
			delete(ls.byKey, key)
		}
	case err != nil:
		ls.pause(l, f.backOff(&l.waiting[0], l.failures, err))
		l.failures++
	case full:
		l.pause = min(max(2*l.pause, minFullPause), maxFullPause)
		ls.pause(l, l.pause)
	default:
		f.call(func() { ls.begin(l) })
	}
	for _, watcher := range l.watchers {
		f.call(watcher)
	}
	l.watchers = nil
}

// settle lets the first dead letters of a window leave their lane, and returns how many those are. full and err say why the next one stays.
func (ls *lanes) settle(w *window) (left int, full bool, _ error) {
	f, target := ls.forwarder, w.lane.target
	if w.expired {
		for _, m := range w.moves {
			m.task.progress.expired = append(m.task.progress.expired, target)
			m.task.progress.leaveLane(target)
			f.forward(&m.task)
		}
		return len(w.moves), false, nil
	}
	for i, m := range w.moves[:w.done] {
		x := &w.transfers[i]
		switch {
		case w.to.Log.IsLocal() && errors.Is(x.Err, commandlog.ErrStalled):
			return i, false, errtext.Errorf("queue %q: %w", f.broker.QueueName(target), errOwnerAbsent)
		case x.Failed():
			return i, false, x.Err
		case x.Stored():
			m.stored(target, x.Way)
		case x.Err != nil: // it is not pending
			m.task.progress.leaveLane(target)
		case x.Answer.Code != machine.AnswerFull:
			return i, false, engine.ErrQueueGone
		case m.mustStepAside(x.Answer):
			m.task.progress.leaveLane(target)
			f.retryLater(&m.task, f.broker.fullError(x.Answer))
		default:
			f.full.warn(&m.from, target)
			return i, true, nil
		}
	}
	return w.done, false, w.err
}

func (ls *lanes) pause(l *lane, d time.Duration) {
	f := ls.forwarder
	l.paused = true
	if f.Ctx.Err() == nil {
		f.broker.Clock.AfterFunc(d, func() { f.call(func() { ls.begin(l) }) })
	}
}

// sending returns a lane that is not paused, and begins with a dead letter whose forwardTask.number is at most upTo. It returns nil if
// there is none.
func (ls *lanes) sending(upTo uint64) *lane {
	for _, l := range ls.byKey {
		if !l.paused && l.waiting[0].number <= upTo {
			return l
		}
	}
	return nil
}
