package proxy

import (
	"context"
	"slices"
	"sync"

	"github.com/boursemq/bourse/internal/direct"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/wire"
)

// localOwner applies what other nodes send to the local queues of this node. It takes only the next command of each stream, so a sender
// can repeat all that is unanswered.
type localOwner struct {
	direct.Served

	mu      sync.Mutex // guards streams and their fields; taken before the locks of the broker
	streams map[uint64]*receivedStream
}

// receivedStream is what an owner knows of one sender. It is the logapi.Proposal for the command that is being applied.
type receivedStream struct {
	cmd     []byte
	applied uint64

	// answers has those that the sender may lack, oldest first. Most answers are AnswerOK without data, and are left out.
	answers []numberedAnswer
	conn    *serverConn // the connection of the last reply
	told    uint64      // applied, as of that reply
}

type numberedAnswer struct {
	sequence uint64
	logapi.Answer
}

func (s *receivedStream) AppendTo(dst []byte) []byte { return append(dst, s.cmd...) }

func (s *receivedStream) Durable() bool { return false }

func (s *receivedStream) Done(a logapi.Answer, _ error) {
	s.applied++
	if a.Code != 0 || len(a.Data) > 0 {
		a.Data = slices.Clone(a.Data)
		s.answers = append(s.answers, numberedAnswer{s.applied, a})
	}
}

// answersAfter returns the kept answers to the commands after a sequence number.
func (s *receivedStream) answersAfter(sequence uint64) []numberedAnswer {
	i := len(s.answers)
	for i > 0 && s.answers[i-1].sequence > sequence {
		i--
	}
	return s.answers[i:]
}

// Serve implements direct.Link.
func (p *Pool) Serve(number uint64, s direct.Served) (stop func()) {
	p.owners.Store(number, &localOwner{Served: s, streams: map[uint64]*receivedStream{}})
	return func() { p.owners.Delete(number) }
}

// owner returns what serves a log of local queues, or nil.
func (p *Pool) owner(number uint64) *localOwner {
	found, _ := p.owners.Load(number)
	o, _ := found.(*localOwner)
	return o
}

// receive handles a verbCommand. If the log is closed it stays silent: the session of this node is about to end, which the sender notices.
func (o *localOwner) receive(c *serverConn, m message, in *wire.Reader) {
	settled := in.Uvarint()
	sequence := in.Uvarint()
	wantsReply := in.Bool()
	cmd := in.Rest()
	if in.Err() != nil {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	s := o.streams[m.number]
	if s == nil {
		s = new(receivedStream)
		o.streams[m.number] = s
	}
	s.applied = max(s.applied, settled) // the sender may have given commands up
	for len(s.answers) > 0 && s.answers[0].sequence <= settled {
		s.answers = s.answers[1:]
	}
	full := false
	if len(cmd) > 0 && sequence == s.applied+1 {
		full = o.Defers(cmd)
		if !full && !o.apply(s, cmd) {
			return
		}
	}
	if wantsReply || full {
		s.reply(c, m, full)
	}
}

func (o *localOwner) apply(s *receivedStream, cmd []byte) bool {
	s.cmd = cmd
	err := o.Log.Propose(s)
	s.cmd = nil
	return err == nil
}

// reply sends a verbApplied with the answers that were not sent on this connection yet.
func (s *receivedStream) reply(c *serverConn, m message, full bool) {
	if s.conn != c {
		s.conn = c
		s.told = 0
	}
	var buffer [16]byte
	payload := wire.AppendBool(wire.AppendUvarint(buffer[:0], s.applied), full)
	for _, a := range s.answersAfter(s.told) {
		payload = wire.AppendBytes(wire.AppendUvarints(payload, a.sequence, a.Code), a.Data)
	}
	s.told = s.applied
	c.out.send(verbApplied, m.groupID, m.number, payload, nil)
}

// answer answers a verbAsk.
func (o *localOwner) answer(ctx context.Context, c *serverConn, m message, query []byte) {
	answer, err := o.Machine.Answer(ctx, query)
	c.sendAnswer(ctx, m, 0, answer, err)
}
