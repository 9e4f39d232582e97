package amqp

// Goal: over AMQP and remote, a parked message needs the permission for the queue in which it died. Method: package parkedtest.

import (
	"context"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/amqp/internal/frame"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/parkedtest"
)

func TestParkedMessagesNeedTheirQueue(t *testing.T) {
	parkedtest.Cross(t, slices.Concat(parkedtest.Remote, waysOfClients()))
}

func TestParkedMessagesNeedTheirQueueOverTime(t *testing.T) {
	for _, way := range slices.Concat(parkedtest.Claims, slowParkedWays) {
		t.Run(way.Name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := brokertest.Open(t, bourse.Options{})
				way.Run(t, b, b)
			})
		})
	}
}

// waysOfClients returns the ways of AMQP clients.
func waysOfClients() []parkedtest.Way {
	restrictedUser := parkedWays("AMQP/", func(s *parkedtest.Site) *peer {
		login := func(context.Context, Credentials) (Access, error) { return Access{Read: parkedtest.Reads}, nil }
		return serveBroker(s.T, s.Served, Options{Login: login}).connect()
	})
	restrictedListener := parkedWays("AMQP on a client/", func(s *parkedtest.Site) *peer {
		return serveBroker(s.T, s.Client(), Options{}).connect()
	})
	return slices.Concat(restrictedUser, restrictedListener)
}

// slowParkedWays has the ways that wait for timers.
var slowParkedWays = []parkedtest.Way{
	{Name: "AMQP/consume without acks", Left: parkedtest.Own, Try: func(s *parkedtest.Site) {
		p := connectOnPipes(s, parkedtest.Reads)
		p.consume(method{Queue: parkedtest.Queue})
		p.expect(frame.BasicDeliver)
		p.closed(accessRefused, `"payroll"`)
	}},
	{Name: "AMQP/consume no-ack has time to read", Left: parkedtest.Own[1:], Try: func(s *parkedtest.Site) {
		p := connectOnPipes(s, parkedtest.Reads)
		p.consume(method{Queue: parkedtest.Queue, NoAck: true})
		p.expect(frame.BasicDeliver)
		delivered := time.Now()
		p.closed(accessRefused, `"payroll"`)
		require.Equal(s, refusalGrace, time.Since(delivered))
	}},
	{Name: "AMQP/permission withdrawn", Left: parkedtest.Own[1:], Try: func(s *parkedtest.Site) {
		var withdrawn atomic.Bool
		p := connectOnPipes(s, func(queue string) bool { return !withdrawn.Load() || parkedtest.Reads(queue) })
		p.qos(1, false)
		p.consume(method{Queue: parkedtest.Queue})
		p.ack(p.expect(frame.BasicDeliver).DeliveryTag)
		allowed := p.expect(frame.BasicDeliver)
		s.Hidden = s.Hidden[1:]
		withdrawn.Store(true)
		brokertest.Elapse(10 * time.Second)
		p.ack(allowed.DeliveryTag)
		p.closed(accessRefused, `"payroll"`)
	}},
}

func connectOnPipes(s *parkedtest.Site, reads func(string) bool) *peer {
	l := newPipes()
	login := func(context.Context, Credentials) (Access, error) { return Access{Read: reads}, nil }
	serveOn(s.T, s.Served, Options{Login: login, AllowPlaintext: true}, l)
	return newPeer(s.T, l.dial()).open(hello{})
}

func parkedWays(prefix string, connect func(*parkedtest.Site) *peer) []parkedtest.Way {
	const queue, reason = parkedtest.Queue, `comes from queue "payroll"`
	own := parkedtest.Own
	get := func(noAck bool) func(*parkedtest.Site) {
		return func(s *parkedtest.Site) {
			p, m := connect(s), method{ID: frame.BasicGet, Queue: queue, NoAck: noAck}
			if first := p.call(m, frame.BasicGetOk); !noAck {
				p.ack(first.DeliveryTag)
			}
			p.refused(m, accessRefused, reason)
			p.refused(m, accessRefused, reason)
		}
	}
	consume := func(noAck bool) func(*parkedtest.Site) {
		return func(s *parkedtest.Site) {
			p, m := connect(s), method{Queue: queue, NoAck: noAck}
			if noAck { // a consumer that had got a message would be refused only after refusalGrace
				p.call(method{ID: frame.BasicGet, Queue: queue, NoAck: true}, frame.BasicGetOk)
			}
			p.consume(m)
			if !noAck {
				p.ack(p.delivered(strconv.Quote(own[0])).DeliveryTag)
			}
			s.NoSecret(p.closed(accessRefused, reason).Text)
			p.consume(m)
			p.closed(accessRefused, reason)
		}
	}
	return []parkedtest.Way{
		{Name: prefix + "get", Left: own[1:], Try: get(false)},
		{Name: prefix + "get no-ack", Left: own[1:], Try: get(true)},
		{Name: prefix + "consume", Left: own[1:], Try: consume(false)},
		{Name: prefix + "consume no-ack", Left: own[1:], Try: consume(true)},
		{Name: prefix + "purge", Try: func(s *parkedtest.Site) {
			require.EqualValues(s, len(own), connect(s).call(method{ID: frame.QueuePurge, Queue: queue}, frame.QueuePurgeOk).Messages)
		}},
	}
}
