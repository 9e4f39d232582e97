// Package parkedtest checks that a parked message needs the permission for the queue in which it died. Each Way reaches the parking queue
// as a caller who may do everything but read the queues "payroll" and "gone". Their messages have "secret" in all that they carry. The
// caller must get its own messages, see no secret, and leave the others exactly as they were.
package parkedtest

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/brokertest"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/remotetest"
	"github.com/boursemq/bourse/internal/test/testenv"
	"github.com/boursemq/bourse/remote"
)

// Queue is the parking queue.
const Queue = bourse.ParkingQueue

// Way is one path to the parked messages, for one kind of caller.
type Way struct {
	Name string
	Try  func(*Site)
	Left []string // the caller's messages that are parked afterwards
}

// Own has the IDs of the caller's messages, whose bodies are the IDs in quotes. The hidden messages come between the first and the second.
var Own = []string{"own-1", "own-2", "own-3"}

var kind = bourse.Kind[string]{Name: "job", Queue: Queue}

// Site is a broker with parked messages.
type Site struct {
	*testing.T
	Ctx    context.Context
	Served *bourse.Broker // for the server of the caller
	Hidden []*bourse.Browsed

	owner *bourse.Broker
	group string // of the messages that send publishes; groups take turns, and would change the order of deliveries
}

// Reads is the permission of the caller.
func Reads(queue string) bool { return queue != "payroll" && queue != "gone" }

// Run tries the way. owner has no restrictions, and served has the same queues. They can be used for further ways.
func (w Way) Run(t *testing.T, owner, served *bourse.Broker) {
	ctx, cancel := testenv.Context(t.Context())
	defer cancel()
	s := &Site{T: t, Ctx: ctx, Served: served, owner: owner}
	s.fill()
	w.Try(s)
	testenv.Until(t, func() bool {
		stats, err := owner.CurrentStats(ctx, Queue)
		return err == nil && stats.Unacked == 0 && stats.Consumers == 0
	}, "the end of the caller's deliveries")
	own, hidden := s.browse()
	require.Equal(t, w.Left, own)
	require.Equal(t, describe(s.Hidden), describe(hidden))
}

// Cross tries each way on a server whose broker is in this process, and on one whose broker is a client.
func Cross(t *testing.T, ways []Way) {
	for _, way := range ways {
		t.Run(way.Name+"/embedded", func(t *testing.T) {
			b := brokertest.Open(t, bourse.Options{})
			way.Run(t, b, b)
		})
		t.Run(way.Name+"/relayed", func(t *testing.T) {
			testenv.SkipUnlessSampled(t, 4)
			b := brokertest.Open(t, bourse.Options{})
			way.Run(t, b, remotetest.Dial(t, remotetest.Serve(t, b, remote.ServerOptions{})))
		})
	}
}

func describe(all []*bourse.Browsed) (lines []string) {
	for _, m := range all {
		lines = append(lines, fmt.Sprintf("%d %s %v: %d deliveries, %d failures", m.Seq, m.Body, m.State, m.Deliveries, m.Failures))
	}
	return lines
}

func (s *Site) browse() (own []string, hidden []*bourse.Browsed) {
	for m, err := range s.owner.Browse(s.Ctx, Queue, bourse.BrowseOptions{}) {
		require.NoError(s, err)
		if strings.HasPrefix(m.ID, "secret") {
			hidden = append(hidden, m)
		} else {
			own = append(own, m.ID)
		}
	}
	return own, hidden
}

func (s *Site) fill() {
	require.NoError(s, s.owner.Declare(s.Ctx, bourse.Queue{Name: "mail"}, bourse.Queue{Name: "payroll", Shards: 2},
		bourse.Queue{Name: "gone"}, bourse.Queue{Name: "front", DeadLetter: bourse.DeadLetter{RoutingKey: "payroll"}}))
	for _, queue := range []string{Queue, "mail"} {
		_, err := s.owner.Purge(s.Ctx, queue)
		require.NoError(s, err)
	}
	s.send("secret-parked-twice", "payroll", "payroll")
	s.send(Own[0], "mail", "mail")
	s.reject(Queue)
	s.awaitParked("secret-parked-twice", 2)
	s.send("secret-died-twice", "front", "front", "payroll")
	s.send("secret-of-deleted-queue", "gone", "gone")
	s.send(Own[1], "mail", "mail")
	s.send(Own[2], Queue)
	require.NoError(s, s.owner.Delete(s.Ctx, bourse.Queue{Name: "gone"}))
	_, s.Hidden = s.browse()
	require.Len(s, s.Hidden, 3)
}

// send publishes a message whose headers claim that it has died in "mail", and rejects it in each of the queues diesIn.
func (s *Site) send(id, queue string, diesIn ...string) {
	headers := map[string]any{"x-first-death-queue": "mail", "x-last-death-queue": "mail", bourse.KindHeader: kind.Name}
	_, err := s.owner.Enqueue(s.Ctx, queue, bourse.Message{ID: id, GroupID: s.group, Body: []byte(strconv.Quote(id)), Headers: headers})
	require.NoError(s, err)
	for _, queue := range diesIn {
		s.reject(queue)
	}
	s.awaitParked(id, len(diesIn))
}

func (s *Site) reject(queue string) {
	testenv.Until(s, func() bool {
		d, err := s.owner.Get(s.Ctx, queue)
		if errors.Is(err, bourse.ErrEmpty) {
			return false
		}
		require.NoError(s, err)
		require.NoError(s, d.Reject("error of "+d.ID))
		return true
	}, "a message in", queue)
}

func (s *Site) awaitParked(id string, deaths int) {
	testenv.Until(s, func() bool {
		m, err := inspect.Find(s.Ctx, s.owner, Queue, id)
		return err == nil && len(m.Deaths) == deaths && m.State == bourse.StateReady
	}, "the parking of", id)
}

// NoSecret fails if v shows anything of a hidden message.
func (s *Site) NoSecret(v any) {
	s.Helper()
	require.NotContains(s, fmt.Sprintf("%+v", v), "secret")
}
