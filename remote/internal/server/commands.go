package server

import (
	"errors"
	"time"

	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/remote/internal/link"
	"github.com/boursemq/bourse/remote/internal/protocol"
)

// command carries out a command of a consumer. It runs on the reader goroutine, and blocks only while the log is full.
func (c *session) command(body []byte) error {
	var cmd protocol.Command
	if cmd.Decode(body) != nil {
		return link.Violation("malformed command")
	}
	d := c.find(cmd.Consumer)
	if d == nil {
		return nil // the session is ending, and has closed the consumer
	}
	if !d.permits(&cmd) {
		return link.Violation("command %d is unknown, or has arguments that are out of range", cmd.Op)
	}
	switch t := cmd.Ticket; cmd.Op {
	case protocol.OpAck:
		d.reportUnsettled(t, d.Ack(t))
	case protocol.OpSettle:
		if accepted, err := d.Settle(c.calling, cmd.Settlement); !accepted {
			d.reportUnsettled(t, err)
		}
	case protocol.OpAckUpTo:
		_ = d.AckUpTo(t.Tag) // an error ends the consumer
	case protocol.OpRequeue:
		done := d.Requeue(t)
		go func() { // ends with the answer of the log
			<-done
			d.Notify(protocol.Requeued, t)
			d.Wake() // a pool may wait for the state in which the delivery is gone
		}()
	case protocol.OpExtend:
		if _, err := d.Extend(t, cmd.Pause); err != nil {
			d.Notify(backend.NotExtended, t)
		}
	case protocol.OpExtendWaiting:
		d.ExtendWaiting(cmd.Pause, model.Instant(cmd.Number))
		d.askExtension(cmd.Pause, model.Instant(cmd.Number))
	case protocol.OpAbandon:
		d.Abandon(t)
	case protocol.OpSetPrefetch:
		d.setPrefetch(&cmd, 0)
	case protocol.OpSetWindow:
		d.setPrefetch(&cmd, int32(t.Tag))
	case protocol.OpGiveBack:
		d.RequeueBuffered()
	case protocol.OpTaken:
		if d.untaken.Add(-cmd.Number)+cmd.Number >= protocol.ConsumerWindow {
			d.Wake()
		}
	}
	if d.pulled != nil && cmd.Op != protocol.OpExtend {
		c.unregister(d)
	}
	return nil
}

// permits reports whether the Go API could have produced cmd. Any other command might fail to decode when the log is applied.
func (d *consumer) permits(cmd *protocol.Command) bool {
	if d.pulled != nil && (d.leased == nil || cmd.Op != protocol.OpAck && cmd.Op != protocol.OpSettle && cmd.Op != protocol.OpExtend) {
		return false // a Get makes calls, and uses commands only to repeat them after a claim
	}
	switch cmd.Op {
	case protocol.OpAck, protocol.OpRequeue, protocol.OpAbandon:
		return d.holds(cmd.Ticket)
	case protocol.OpSettle:
		return !cmd.Sync && d.canSettle(&cmd.Settlement)
	case protocol.OpExtend:
		return d.holds(cmd.Ticket) && canExtend(cmd.Pause)
	case protocol.OpExtendWaiting:
		return canExtend(cmd.Pause)
	case protocol.OpAckUpTo:
		return cmd.Tag <= d.lastTag[0].Load() || d.hasOverlay.Load() && d.screen.hasShown(cmd.Tag)
	case protocol.OpSetPrefetch:
		return d.canSetPrefetch(cmd)
	case protocol.OpSetWindow:
		return d.canSetPrefetch(cmd) && cmd.Tag <= model.MaxPrefetch
	case protocol.OpGiveBack:
		return true
	case protocol.OpTaken:
		return cmd.Number > 0 && cmd.Number < 1<<40
	}
	return false
}

// holds reports whether t can be the ticket of a delivery that was sent to the client.
func (d *consumer) holds(t backend.Ticket) bool {
	if d.pulled != nil {
		return t == *d.pulled
	}
	return t.Slot >= 0 && t.Tag > 0 && t.Tag <= d.lastTag[side(t.Overlay)].Load()
}

func (d *consumer) canSetPrefetch(cmd *protocol.Command) bool {
	return d.credit && cmd.Number >= 0 && cmd.Number <= model.MaxPrefetch && (!cmd.Overlay || d.hasOverlay.Load())
}

func canExtend(by time.Duration) bool { return by > 0 && by <= model.MaxAckDeadline }

func (d *consumer) canSettle(s *backend.Settlement) bool {
	return d.holds(s.Ticket) && s.Verdict <= model.SettleDone && s.Verdict != model.SettleExtend &&
		s.Pause >= -1 && s.Pause <= model.MaxDelay && s.Spacing >= 0 && s.Spacing <= model.MaxDelay &&
		s.Note == model.ClipNote(s.Note) && (s.Result == nil || len(*s.Result) <= model.MaxLargeValueBytes) &&
		s.Ran >= 0 && len(s.Failure) <= model.MaxFailureBytes
}

// reportUnsettled tells the client if settling has failed and the delivery is still unacked. The client learns in other ways of a delivery
// that has ended.
func (d *consumer) reportUnsettled(t backend.Ticket, err error) {
	if err != nil && !errors.Is(err, backend.ErrStaleDelivery) && !errors.Is(err, backend.ErrUnknownDelivery) {
		d.Notify(backend.NotSettled, t)
	}
}
