package client

import (
	"errors"

	"github.com/boursemq/bourse/internal/codec"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/remote/internal/link"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

func (s *session) handle(kind byte, body []byte) error {
	r := wire.NewReader(body)
	switch kind {
	case protocol.FrameConfirms:
		s.confirm(&r)
	case protocol.FrameDelivery:
		if d := s.find(r.Uvarint()); d != nil {
			d.arrive(&r, len(body))
		}
	case protocol.FrameState:
		if d, state := s.find(r.Uvarint()), protocol.DecodeState(&r); d != nil {
			d.setState(&state)
		}
	default:
		return s.handleRare(kind, body)
	}
	if r.Err() != nil {
		return link.Violation("malformed frame of kind %d", kind)
	}
	return nil
}

// handleRare handles the infrequent frames. It is separate from handle because package codec makes the wire.Reader escape to the heap.
func (s *session) handleRare(kind byte, body []byte) error {
	r := wire.NewReader(body)
	switch kind {
	case protocol.FrameAnswer:
		id := r.Uvarint()
		if outcome, err := codec.Read[error](&r); err == nil {
			s.answer(id, r.Rest(), outcome)
		}
	case protocol.FrameEvent:
		e := protocol.DecodeEvent(&r)
		if d := s.find(e.Consumer); d != nil && r.Err() == nil {
			d.notify(e)
		}
	case protocol.FrameExtended:
		d := s.find(r.Uvarint())
		if e := protocol.DecodeExtended(&r); d != nil && r.Err() == nil {
			d.noteExtended(e)
		}
	case protocol.FrameSettings:
		d := s.find(r.Uvarint())
		if def, err := codec.Read[model.QueueDef](&r); d != nil && err == nil {
			d.settings.Store(&def)
			s.c.topology.stale.Store(true)
		}
	case protocol.FrameEnded:
		d := s.find(r.Uvarint())
		if why, _ := codec.Read[error](&r); d != nil && why != nil {
			d.end(why)
			s.unregister(d)
			s.c.carrier.remove(d)
		}
	case protocol.FramePong:
		if pong, err := codec.Read[protocol.Pong](&r); err == nil {
			s.pong(&pong)
		}
	case protocol.FrameEnd:
		if end, err := codec.Read[protocol.End](&r); err == nil {
			s.c.drop(s, ending{cause: errors.New(end.Reason), end: &end, keeps: end.Keeps})
			return errEnded
		}
	default:
		return link.Violation("unknown frame kind %d", kind)
	}
	if r.Err() != nil {
		return link.Violation("malformed frame of kind %d", kind)
	}
	return nil
}
