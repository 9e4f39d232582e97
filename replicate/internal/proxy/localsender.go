package proxy

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/direct"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/replicate/internal/randid"
)

// localSender is the log of another node's local queues. It implements direct.Log.
//
// It holds commands for an absent owner, and normally only the end of the owner's session ends that. It drops a confirmed
// message that exceeds the budget, and all commands if this node closes, or if the owner keeps its lease and never answers. The queues of a
// dropped confirmed message are deleted, since an owner notices that its queue has ended, but would not notice a gap.
type localSender struct {
	pool  *Pool // fixed, as are all fields above stalled
	env   *Env
	node  uint64
	owner direct.Owner

	open      context.Context // ends when Flush begins
	beginStop context.CancelFunc
	running   sync.WaitGroup // watch and endQueues

	stalled atomic.Bool // stored under mu

	mu       sync.Mutex // guards below; taken before the lock of the Pool
	stream   localStream
	scratch  []byte
	room     chan struct{} // closed when commands are removed or stalled changes; nil while nobody waits
	watching bool
	idle     time.Duration // how long the owner has taken no command
	silent   time.Duration // how long it has not replied at all, while this node had its lease
	unswept  time.Duration // since sweepLocked last looked at the held commands
	ended    bool          // the owner's session has ended
	gap      gap
	ending   bool // endQueues is running
}

// gap is confirmed messages that were dropped, and the queues that must end for that.
type gap struct {
	queues  []model.QueueID
	waiting []logapi.Proposal
}

// confirmedProposal and parkingProposal are the optional methods that direct.Link describes.
type (
	confirmedProposal interface{ Confirmed() bool }
	parkingProposal   interface {
		Park()
		Yields() bool
		Patience() context.Context
	}
)

// Open implements direct.Link.
func (p *Pool) Open(node, number uint64, owner direct.Owner) direct.Log {
	s := &localSender{pool: p, env: &p.env, node: node, owner: owner, stream: localStream{number: number, id: randid.New()}}
	s.open, s.beginStop = context.WithCancel(p.env.Stopper.Context())
	p.senders.Store(s.stream.id, s)
	return s
}

// Propose implements logapi.Log.
func (s *localSender) Propose(p logapi.Proposal) error {
	c, ok := p.(confirmedProposal)
	confirmed := ok && c.Confirmed()
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.awaitRoomLocked(p, confirmed); err != nil {
		return err
	}
	h := heldCommand{cmd: s.encodeLocked(p), proposal: p, confirmed: confirmed, urgent: !confirmed || s.owner.Crowded()}
	if s.stalled.Load() {
		park(p)
	}
	if confirmed && s.stream.confirmedBytes >= s.owner.Budget() {
		s.dropLocked(h)
	} else {
		s.holdLocked(h)
	}
	return nil
}

// awaitRoomLocked waits until p is within the budget, and releases the lock meanwhile. A confirmed message waits only for an owner that
// makes progress. The broker's own commands never wait, since their callers serve other queues too, and check Stalled.
func (s *localSender) awaitRoomLocked(p logapi.Proposal, confirmed bool) error {
	publish, isPublish := p.(parkingProposal)
	for {
		patience := context.Background()
		switch {
		case s.ended:
			return bourse.ErrQueueGone
		case s.open.Err() != nil:
			return bourse.ErrClosed
		case confirmed && (s.stream.confirmedBytes < s.owner.Budget() || s.stalled.Load()):
			return nil
		case confirmed:
		case !isPublish || s.stream.bytes < s.owner.Budget() || publish.Yields():
			return nil
		default:
			publish.Park()
			patience = publish.Patience()
		}
		if err := s.waitLocked(patience); err != nil {
			return err
		}
	}
}

// AwaitRoom implements direct.Log.
func (s *localSender) AwaitRoom(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.stream.bytes >= s.owner.Budget() && s.open.Err() == nil {
		if err := s.waitLocked(ctx); err != nil {
			return err
		}
	}
	return nil
}

// waitLocked waits for a change, or until ctx ends. ctx may be nil.
func (s *localSender) waitLocked(ctx context.Context) error {
	if s.room == nil {
		s.room = make(chan struct{})
	}
	room := s.room
	s.mu.Unlock()
	defer s.mu.Lock()
	var ended <-chan struct{}
	if ctx != nil {
		ended = ctx.Done()
	}
	select {
	case <-room:
	case <-s.open.Done():
	case <-ended:
		return fmt.Errorf("%w: node %s takes no more messages for its exclusive queues: %w",
			bourse.ErrQueueFull, s.env.Cluster.Name(s.node), ctx.Err())
	}
	return nil
}

func (s *localSender) announceLocked() {
	if s.room != nil {
		close(s.room)
		s.room = nil
	}
}

func (s *localSender) encodeLocked(p logapi.Proposal) []byte {
	cmd := p.AppendTo(s.scratch)
	if cap(cmd) > maxSpareBytes {
		return cmd
	}
	s.scratch = cmd[:0]
	return slices.Clone(cmd)
}

func (s *localSender) holdLocked(h heldCommand) {
	if len(s.stream.held) == 0 && !s.stream.connected() { // otherwise watch connects, at a bounded rate
		s.stream.connect(s.connIfUp())
	}
	s.owner.AddMemory(h.size())
	s.stream.add(h)
	s.stream.send()
	if !s.watching {
		s.watching = true
		s.running.Go(s.watch) // ends when nothing is held; Flush waits for it
	}
}

func park(p logapi.Proposal) {
	if publish, ok := p.(parkingProposal); ok {
		publish.Park()
	}
}

func (s *localSender) connIfUp() *clientConn {
	if !s.env.Peers.View(s.node).Exchanges() {
		return nil
	}
	return s.pool.connTo(s.node)
}

func (s *localSender) removeLocked(n int) []heldCommand {
	before := s.stream.bytes
	removed := s.stream.remove(n)
	s.owner.AddMemory(s.stream.bytes - before)
	s.announceLocked()
	return removed
}

// applied handles a verbApplied.
func (s *localSender) applied(c *clientConn, in *wire.Reader) error {
	applied := in.Uvarint()
	full := in.Bool()
	var answers []numberedAnswer
	for in.Err() == nil && in.Len() > 0 {
		answers = append(answers, numberedAnswer{in.Uvarint(), logapi.Answer{Code: in.Uvarint(), Data: in.Bytes()}})
	}
	if in.Err() != nil {
		return in.Err()
	}
	for _, h := range s.settle(c, applied, full, answers) {
		h.proposal.Done(h.answer, nil)
	}
	return nil
}

// settle removes the commands that the owner has applied, and returns them with their answers.
func (s *localSender) settle(c *clientConn, applied uint64, full bool, answers []numberedAnswer) (done []heldCommand) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c != s.stream.conn { // the next connection brings all answers again
		return nil
	}
	s.silent = 0
	before := s.stream.settled
	if applied > before {
		done = s.removeLocked(int(min(applied-before, uint64(len(s.stream.held)))))
		s.idle = 0
		s.stalled.Store(false)
	}
	for _, a := range answers {
		if a.sequence > before && a.sequence <= s.stream.settled {
			s.answerLocked(&done[a.sequence-before-1], a.Answer)
		}
	}
	if full {
		s.stream.refused()
		done = append(done, s.sweepLocked()...)
	}
	s.stream.send()
	return done
}

// sweepLocked answers the held publishes whose queues are deleted. A full owner may take none for long, and a successor of such a queue
// would wait with them. It is called after a refusal, when none is applied. The commands stay, since they have their numbers.
func (s *localSender) sweepLocked() (gone []heldCommand) {
	if s.unswept < s.env.Timing.Election() {
		return nil
	}
	s.unswept = 0
	for i, h := range s.stream.held {
		if _, isPublish := h.proposal.(parkingProposal); isPublish && len(s.owner.Targets(h.cmd)) == 0 {
			h.answer = s.owner.Gone()
			gone = append(gone, h)
			s.stream.held[i].proposal = answeredProposal{}
		}
	}
	return gone
}

// answeredProposal replaces a held proposal that has its answer. Only Done is still called.
type answeredProposal struct{ logapi.Proposal }

func (answeredProposal) Done(logapi.Answer, error) {}

// answerLocked ends the queues that have refused a confirmed message. That takes a change of a queue while the message was on its way.
func (s *localSender) answerLocked(h *heldCommand, a logapi.Answer) {
	h.answer = a
	if !h.confirmed {
		return
	}
	if queues := s.owner.Refusing(a); len(queues) > 0 {
		s.endLocked(queues)
	}
}

// watch takes a step once per RTT while commands are held. It counts steps and reads no clock, so a pause of this process is not blamed on
// the owner.
func (s *localSender) watch() {
	for more := true; more; {
		s.env.Stopper.Sleep(s.env.Timing.RTT)
		ended := s.owner.Ended()
		var removed []heldCommand
		removed, more = s.step(ended, s.owner.HasLease())
		for _, h := range removed {
			switch {
			case !ended:
				h.proposal.Done(logapi.Answer{}, s.errAbsent())
			case h.confirmed && s.open.Err() != nil: // the broker can no longer look for a successor of the queue
				h.proposal.Done(logapi.Answer{}, nil)
			default:
				h.proposal.Done(s.owner.Gone(), nil)
			}
		}
	}
}

// step polls the owner, and judges how long it has been away. It returns the commands that will get no answer.
func (s *localSender) step(ended, hasLease bool) (removed []heldCommand, more bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ended = ended
	if ended || len(s.stream.held) == 0 {
		s.watching = false
		s.idle = 0
		s.silent = 0
		s.stalled.Store(false)
		return s.removeLocked(len(s.stream.held)), false
	}
	if !s.stream.connected() {
		s.stream.connect(s.connIfUp())
	}
	s.stream.poll()
	s.idle += s.env.Timing.RTT
	s.silent += s.env.Timing.RTT
	s.unswept += s.env.Timing.RTT
	if !hasLease {
		s.silent = 0
	}
	if s.stream.conn == nil || s.idle >= s.env.Timing.Election() {
		s.stallLocked()
	}
	stops := s.open.Err() != nil && s.idle >= s.env.Timing.Request() || s.env.Stopper.Stopped()
	if stops || s.silent >= 2*s.env.Timing.Lease() {
		return s.giveUpLocked(), true
	}
	return nil, true
}

// stallLocked takes the held publishes out of the broker's limit on those in flight, so that they hold up no others.
func (s *localSender) stallLocked() {
	if s.stalled.Swap(true) {
		return
	}
	for _, h := range s.stream.held {
		park(h.proposal)
	}
	s.announceLocked()
}

// giveUpLocked drops all held commands. It returns those whose callers wait, and so can be told.
func (s *localSender) giveUpLocked() (failed []heldCommand) {
	s.silent = 0
	for _, h := range s.removeLocked(len(s.stream.held)) {
		if h.confirmed {
			s.dropLocked(h)
		} else {
			failed = append(failed, h)
		}
	}
	return failed
}

// dropLocked ends the queues of a confirmed message that they will not get.
func (s *localSender) dropLocked(h heldCommand) {
	s.gap.waiting = append(s.gap.waiting, h.proposal)
	s.endLocked(s.owner.Targets(h.cmd))
}

func (s *localSender) errAbsent() error {
	return fmt.Errorf("%w: node %s does not answer for its exclusive queues", bourse.ErrUnknownOutcome, s.env.Cluster.Name(s.node))
}

func (s *localSender) endLocked(queues []model.QueueID) {
	s.gap.queues = append(s.gap.queues, queues...)
	slices.Sort(s.gap.queues)
	s.gap.queues = slices.Compact(s.gap.queues)
	if !s.ending {
		s.ending = true
		s.running.Go(s.endQueues) // ends when the queues have, or soon after Flush, which waits for it
	}
}

// endQueues deletes the queues of the gap. Its messages then count as stored, and as deleted with their queues.
func (s *localSender) endQueues() {
	for {
		s.mu.Lock()
		g := s.gap
		s.gap = gap{}
		more := len(g.queues)+len(g.waiting) > 0
		s.ending = more
		s.mu.Unlock()
		if !more {
			return
		}
		var failure error
		if !s.deleteQueues(g.queues) {
			failure = s.errAbsent()
		}
		for _, p := range g.waiting {
			p.Done(logapi.Answer{}, failure)
		}
	}
}

// deleteQueues tries until it succeeds, or until an attempt has failed while this node closes.
func (s *localSender) deleteQueues(queues []model.QueueID) bool {
	for {
		last := s.open.Err() != nil
		ctx, cancel := context.WithTimeout(s.env.Stopper.Context(), s.env.Timing.Request())
		err := s.owner.End(ctx, queues)
		cancel()
		if err == nil || s.owner.Ended() {
			return true
		}
		if last {
			return false
		}
		s.env.Stopper.Sleep(s.env.Timing.RTT)
	}
}

// Stalled implements direct.Log.
func (s *localSender) Stalled() bool {
	return s.stalled.Load() || !s.env.Peers.View(s.node).Exchanges()
}

// Flush implements direct.Log.
func (s *localSender) Flush() {
	s.beginStop()
	s.mu.Lock()
	s.stream.poll()
	s.mu.Unlock()
	s.running.Wait()
}

// Close implements logapi.Log.
func (s *localSender) Close() error {
	s.Flush()
	s.pool.senders.Delete(s.stream.id)
	return nil
}

// Ask implements logapi.Asker. Its error is ErrQueueGone if the owner's session ends.
func (s *localSender) Ask(ctx context.Context, query []byte) ([]byte, error) {
	limited, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.open, cancel)()
	for {
		if c := s.connIfUp(); c != nil {
			answer, err := fixedHost{s.stream.number, c}.Ask(limited, query)
			if !errors.Is(err, logapi.ErrMoved) && limited.Err() == nil {
				return answer, err
			}
		}
		_ = s.env.Stopper.SleepContext(limited, s.env.Timing.RTT) // the cases below tell why it has ended early
		switch {
		case s.owner.Ended():
			return nil, bourse.ErrQueueGone
		case s.open.Err() != nil:
			return nil, bourse.ErrClosed
		case ctx.Err() != nil:
			return nil, fmt.Errorf("%w: node %s does not answer for its exclusive queues: %w",
				bourse.ErrNoQuorum, s.env.Cluster.Name(s.node), ctx.Err())
		}
	}
}

// Reachable implements logapi.Asker.
func (s *localSender) Reachable() bool { return !s.Stalled() }

// The owner has the only replica, and no consumer is anywhere else. So the remaining methods of logapi.Asker have nothing to do.

func (s *localSender) Host(context.Context) (logapi.Host, error) { return s, nil }
func (*localSender) Leader() logapi.Host                         { return nil }
func (*localSender) CatchUp(context.Context) error               { return nil }
func (*localSender) Behind() bool                                { return false }

func (*localSender) Read(_ logapi.Ref, _ int, dst []byte) ([]byte, error) {
	return dst, bourse.ErrLocked
}
