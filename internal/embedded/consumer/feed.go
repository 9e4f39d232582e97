package consumer

import (
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/embedded/brokerenv"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replicastate"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// Feeds is the host's side of consumers on proxies. It has one feed for each proxy, which collects the effects on that node's consumers.
//
// Every replica computes the same effects, so any host can feed a proxy. A proxy that changes its host catches up as after a snapshot.
// Nothing about a feed is in the log.
type Feeds struct {
	env   *brokerenv.Env
	log   *commandlog.Log
	state *replicastate.State

	// The replica lock guards the fields below.
	open     []*feed
	timerSet bool // the timer of setTimerLocked is set
}

// feed implements logapi.Feed for one proxy.
type feed struct {
	// These are fixed.
	owner   *Feeds
	session uint32 // of the proxy's node
	wake    func()

	// The replica lock guards the fields below.
	begun     bool // the first batch was taken
	effects   []machine.Effect
	sentViews map[model.ConsumerID]queueView
}

const (
	// maxPushedBytes limits the messages that are sent ahead to one consumer, and those in one batch. The proxy fetches the others when it
	// needs them, so that a high prefetch costs it no memory.
	maxPushedBytes = 4 << 20
	// viewDelay is how long a proxy may take to learn that a queue has messages for which its consumers have no room.
	viewDelay = 20 * time.Millisecond
)

// NewFeeds returns the Feeds of a replica.
func NewFeeds(env *brokerenv.Env, log *commandlog.Log, state *replicastate.State) *Feeds {
	return &Feeds{env: env, log: log, state: state}
}

// Open implements logapi.Sharer.Feed. It returns nil if the replica is not open, or is a proxy itself. A replica that is closing still
// feeds proxies, which learn the outcomes of their last acks that way.
func (fs *Feeds) Open(session uint32, wake func()) logapi.Feed {
	fs.state.Lock()
	defer fs.state.Unlock()
	if !fs.log.IsOpen() || fs.state.IsProxy() {
		return nil
	}
	f := &feed{owner: fs, session: session, wake: wake}
	fs.open = append(fs.open, f)
	return f
}

// DropAllLocked stops collecting for all feeds, because the replica has become a proxy.
func (fs *Feeds) DropAllLocked() { fs.open = nil }

// AddLocked passes an effect on to the proxy that has its consumer, if there is one.
func (fs *Feeds) AddLocked(e *machine.Effect) {
	for _, f := range fs.open {
		if f.session == e.Consumer.Session() && f.begun {
			f.effects = append(f.effects, *e)
			if len(f.effects) == 1 {
				f.wake()
			}
		}
	}
}

// AppliedLocked is called after each batch of commands, which may have changed the views of consumers. Comparing all views each time would
// cost more than the commands, so it only sets a timer that wakes the feeds.
func (fs *Feeds) AppliedLocked() {
	if len(fs.open) > 0 {
		fs.setTimerLocked()
	}
}

func (fs *Feeds) setTimerLocked() {
	if fs.timerSet || !slices.ContainsFunc(fs.open, (*feed).hasConsumersLocked) {
		return
	}
	fs.timerSet = true
	fs.env.Clock.AfterFunc(viewDelay, func() {
		fs.state.Lock()
		defer fs.state.Unlock()
		fs.timerSet = false
		for _, f := range fs.open {
			if f.hasConsumersLocked() {
				f.wake()
			}
		}
	})
}

func (f *feed) hasConsumersLocked() bool { return len(f.sentViews) > 0 }

func (f *feed) Close() {
	fs := f.owner
	fs.state.Lock()
	defer fs.state.Unlock()
	fs.open = slices.DeleteFunc(fs.open, func(other *feed) bool { return other == f })
}

// urgent reports whether the change from before to v is worth a batch of its own, because a pool may act on it. Other changes can wait for
// the next delivery or answer.
func (v queueView) urgent(before queueView) bool {
	return (v.deliverable == 0) != (before.deliverable == 0) || (v.rateOpens == 0) != (before.rateOpens == 0) ||
		v.grouped != before.grouped || v.peers != before.peers
}

func (f *feed) Take(always bool) func([]byte) []byte {
	state := f.owner.state
	state.Lock()
	defer state.Unlock()
	m := state.MachineLocked()
	b := &feedBatch{clock: m.Clock, now: m.Now, effects: f.effects, first: !f.begun}
	send := always || b.first || len(b.effects) > 0
	views := make(map[model.ConsumerID]queueView, len(f.sentViews))
	for _, q := range m.Order {
		if b.first {
			b.queues = append(b.queues, q.Def.ID)
		}
		peers := countPeers(q)
		for id := range q.Subscribers {
			if id.Session() != f.session {
				continue
			}
			v := viewLocked(state, q, id)
			v.peers, v.peerHasRoom = peers.of(id)
			views[id] = v
			if v != f.sentViews[id] {
				send = send || v.urgent(f.sentViews[id])
				b.views = append(b.views, v)
			}
			if b.first {
				cs, _ := stateOf(q, id)
				b.states = append(b.states, cs)
			}
		}
	}
	if !send {
		return nil
	}
	f.begun = true
	f.effects = nil
	f.sentViews = views
	slices.Sort(b.queues)
	return func(dst []byte) []byte {
		limit := len(dst) + maxPushedBytes
		return b.appendTo(dst, func(dst []byte, e *machine.Effect) []byte {
			if e.Kind != machine.EffectDeliver || len(dst) > limit || int64(views[e.Consumer].unacked)*int64(e.Size) > maxPushedBytes {
				return dst
			}
			with, err := f.owner.log.Reader().AppendStored(dst, e.Ref, e.Part)
			if err != nil {
				return dst // the proxy will fetch the message, and get the error
			}
			return with
		})
	}
}
