package amqp

import (
	"slices"

	"github.com/boursemq/bourse/internal/backend"
)

// This file ends a channel, and decides which of its unacked deliveries count a failure:
//
//	the client has vanished                      those that it may have received, since one of them may have crashed it
//	it has closed the channel, or made an error  those from a queue with x-delivery-limit, as in RabbitMQ
//	the consumer timeout                         the overdue ones
//	a shutdown, an operator, a lost quorum       none

// abandon is the part of tearDown that can run outside the reader: it closes the sources and requeues the unacked deliveries.
func (ch *channel) abandon(sources []*source, byClient bool) {
	for _, s := range sources {
		<-s.done
	}
	c := ch.conn
	c.mu.Lock()
	all := slices.Clone(ch.unacked.entries)
	ch.takeLocked(nil, ch.unacked.upTo(nil, 0)) // deliveries in an open transaction stay until the reader rolls it back
	c.mu.Unlock()
	now := ch.timeout.clock.Now()
	endSources(sources, func() {
		for _, u := range all { // if the broker has failed, it requeues at its next start
			switch {
			case u.delivery == nil:
			case u.overdue(now):
				backend.UnackedOf(u.delivery).Fail()
			case byClient && u.limited:
				_ = u.giveUp()
			case !u.held && u.needsRelease():
				_ = u.delivery.Release(0)
			}
		}
	})
}

// tearDown ends a channel whose connection stays open, and waits for its settlements.
func (ch *channel) tearDown() {
	ch.end(false)
	ch.awaitSettlements()
}

// end ends the consumers, requeues all unacked deliveries, and rolls back an open transaction. lost means that the client has vanished.
func (ch *channel) end(lost bool) {
	if ch.tornDown {
		return
	}
	c := ch.conn
	c.mu.Lock()
	ch.tornDown = true
	ch.toConfirm.Signal()
	ch.markClosingLocked()
	c.mu.Unlock()
	ch.pumps.Wait()
	ch.dropIncoming()
	ch.rollBack()

	c.mu.Lock()
	for _, k := range ch.consumers {
		ch.removeConsumerLocked(k)
	}
	sources := slices.Clone(ch.sources.all)
	all := ch.takeLocked(nil, ch.unacked.upTo(nil, 0))
	unwritten := ch.unacked.firstUnwritten(c.out.started)
	byClient := !c.forced && c.server.running.Err() == nil
	c.mu.Unlock()

	sortForSettling(all, release)
	endSources(sources, func() {
		for _, u := range all { // if the broker has failed, it requeues at its next start
			switch {
			case lost && u.tag >= unwritten:
				backend.UnackedOf(u.delivery).Undo()
			case lost && u.retriesAtTail():
				_ = ch.apply(u, giveUp)
			case lost:
				_ = ch.apply(u, retry)
			case byClient && u.limited:
				_ = ch.apply(u, giveUp)
			case u.needsRelease():
				_ = ch.apply(u, release)
			}
		}
	})
}

// suspendSources stops the queues' deliveries to a channel whose connection ends. Otherwise they would assign it messages that the other
// channels requeue, and later ones would overtake those.
func (ch *channel) suspendSources() {
	ch.markClosing()
	ch.pumps.Wait()
	ch.conn.mu.Lock()
	sources := slices.Clone(ch.sources.all)
	ch.conn.mu.Unlock()
	for _, s := range sources {
		s.suspended = !s.isCancelled() && s.prepareEnd()
	}
}

// needsRelease reports whether u cannot wait until closing its source requeues it, because later messages would overtake it.
func (u *unacked) needsRelease() bool {
	return u.source == nil || u.source.consumer.endsQueue || u.source.hasUnsent()
}

// endSources closes sources whose pumps have ended. It calls settle when their queues have stopped delivering, so that what settle requeues
// does not come back, and goes to other consumers before the messages that were never sent.
func endSources(sources []*source, settle func()) {
	var suspended []*source
	for _, s := range sources {
		if s.suspended || !s.isCancelled() && s.prepareEnd() {
			suspended = append(suspended, s)
		}
	}
	settle()
	for _, s := range suspended {
		s.requeueUnsent()
	}
	for _, s := range sources {
		s.leave()
		s.close() // requeues the remaining deliveries
	}
}

// prepareEnd suspends s, and returns false if it has not. The queue of direct replies ends with its consumer. A remote broker that has lost
// its server would wait for it.
func (s *source) prepareEnd() bool {
	v := s.consumer.channel.conn.vhost
	return !s.consumer.direct && (v.remote == nil || v.unavailable() == nil) && s.suspend() == nil
}
