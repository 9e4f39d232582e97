package proxy

import (
	"slices"

	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/wire"
)

const (
	// windowBytes limits what is sent to an owner and not answered. It keeps the outbox small while the owner is frozen.
	windowBytes = 1 << 20
	// askBytes is how much of the window may be sent before the owner is asked for a reply.
	askBytes = windowBytes / 4
	// heldOverhead is about the memory of a held command beside its bytes.
	heldOverhead = 128
)

// heldCommand is a command that its owner has not answered.
type heldCommand struct {
	cmd       []byte
	proposal  logapi.Proposal
	confirmed bool // its publisher does not wait for the answer
	urgent    bool // somebody does, or needs its room in the broker's limit on publishes in flight
	answer    logapi.Answer
}

func (h heldCommand) size() int64 { return int64(len(h.cmd)) + heldOverhead }

// localStream numbers the commands for one owner, and keeps each until it is answered. On a new connection it sends them again.
//
// It asks for a reply at once only to an urgent command. A lone transient message then costs one write and one read.
type localStream struct {
	number, id uint64 // fixed: the log at the owner, and a random number

	held           []heldCommand // oldest first
	settled        uint64        // the sequence number before that of held[0]
	bytes          int64         // of held
	confirmedBytes int64         // of those in held that have their confirm

	conn         *clientConn // nil: none
	sent         int         // how many of held were sent on conn
	sentBytes    int64
	unaskedBytes int64 // sent since a reply was last asked for
	ownerFull    bool  // the owner has deferred held[0], so only poll sends it
}

func (s *localStream) connected() bool { return s.conn != nil && s.conn.ctx.Err() == nil }

// connect switches to another connection, which may be nil.
func (s *localStream) connect(c *clientConn) {
	s.conn = c
	s.rewind()
}

// refused is called when the owner cannot take held[0] yet, and so has ignored all that followed.
func (s *localStream) refused() {
	s.ownerFull = len(s.held) > 0
	s.rewind()
}

func (s *localStream) rewind() {
	s.sent = 0
	s.sentBytes = 0
	s.unaskedBytes = 0
}

func (s *localStream) add(h heldCommand) {
	s.held = append(s.held, h)
	s.bytes += h.size()
	if h.confirmed {
		s.confirmedBytes += h.size()
	}
}

// send sends as many commands as the window allows.
func (s *localStream) send() {
	for !s.ownerFull && s.connected() && s.sent < len(s.held) && s.sentBytes < windowBytes {
		s.sendNext(false)
	}
}

func (s *localStream) sendNext(wantsReply bool) {
	h := s.held[s.sent]
	s.sent++
	s.sentBytes += h.size()
	s.unaskedBytes += h.size()
	s.write(s.settled+uint64(s.sent), wantsReply || h.urgent || s.unaskedBytes >= askBytes, h.cmd)
}

func (s *localStream) write(sequence uint64, wantsReply bool, cmd []byte) {
	var buffer [24]byte
	head := wire.AppendUvarint(wire.AppendUvarint(buffer[:0], s.settled), sequence)
	s.conn.send(verbCommand, s.number, s.id, wire.AppendBool(head, wantsReply), cmd)
	if wantsReply {
		s.unaskedBytes = 0
	}
}

// poll makes sure that a reply to all that was sent is on its way. It offers a full owner one command.
func (s *localStream) poll() {
	s.send()
	switch {
	case !s.connected() || len(s.held) == 0:
	case s.sent == 0:
		s.sendNext(true)
	case s.unaskedBytes > 0:
		s.write(0, true, nil)
	}
}

// remove removes the n oldest commands, and returns them.
func (s *localStream) remove(n int) []heldCommand {
	removed := slices.Clone(s.held[:n])
	clear(s.held[:n])
	s.held = s.held[n:]
	s.settled += uint64(n)
	s.ownerFull = false
	for _, h := range removed {
		s.bytes -= h.size()
		if h.confirmed {
			s.confirmedBytes -= h.size()
		}
		if s.sent > 0 {
			s.sent--
			s.sentBytes -= h.size()
		}
	}
	if len(s.held) == 0 {
		s.held = nil
	}
	return removed
}
