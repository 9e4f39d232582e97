package replicaset

import (
	"context"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/internal/embedded/commandlog"
	"github.com/boursemq/bourse/internal/embedded/replica"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
)

// The time of a cluster is in the log of its metadata group, whose leader proposes a tick each second. From those ticks every node derives
// how far its own clock is off, so the wall clock of one node moves no deadline. Without a leader, the time in the log stands still. A
// leader that has just started therefore takes the time from the nodes that stayed up.

// awaitRecentTime waits for up to a tick while a node that has just started finds the time in the log behind its wall clock. Its clock may
// be wrong. Or the last command has waited through an outage, and one with the present time is about to follow.
func (m *clusterNode) awaitRecentTime() {
	k := m.env.Clock
	end := k.Own() + model.Instant(tickInterval)
	for !m.knowsTime.Load() {
		var behind model.Instant
		m.set.First.State.Look(func(state *machine.Machine) {
			now := k.Now()
			behind = now + state.Resume(now, k.Correction(), k.Corrects()).Ahead - state.Now
		})
		left := time.Duration(end - k.Own())
		if behind <= model.Instant(tickInterval) || left <= 0 || !m.sleep(left) {
			return
		}
	}
}

// KnowsTime is true for the leader of the metadata group too, which sets the time of a new cluster before it has joined.
func (m *clusterNode) KnowsTime(group uint64) bool {
	return m.knowsTime.Load() || !m.anyNode.Load() || group == replica.MetadataNumber && m.set.First.Leader.Elected()
}

// takeTime adopts the cluster time.
func (m *clusterNode) takeTime() {
	m.set.First.State.Look(func(state *machine.Machine) {
		if !m.set.First.Leader.LeadingLocked() {
			m.env.Clock.Follow(state.Now-state.Ahead, true)
		}
		m.knowsTime.Store(true)
	})
}

// noteRoundTrip tells the clock how late ticks may be. proposed is the own time at which a command began that has just been answered. A
// node that does not know the cluster time yet has only its wall clock to keep, so it follows the ticks however late they are.
func (m *clusterNode) noteRoundTrip(proposed model.Instant) {
	if m.knowsTime.Load() {
		took := m.env.Clock.Own() - proposed
		m.set.First.State.Look(func(*machine.Machine) { m.env.Clock.NoteRoundTrip(took) })
	}
}

// callTimed proposes a command without a time to the metadata group, and notes its round trip.
func (m *clusterNode) callTimed(ctx context.Context, appendTo func(dst []byte) []byte) (logapi.Answer, error) {
	proposed := m.env.Clock.Own()
	a, err := m.set.First.Log.Call(ctx, commandlog.Lazily, func(dst []byte, _ model.Instant) []byte { return appendTo(dst) })
	if err == nil {
		m.noteRoundTrip(proposed)
	}
	return a, err
}

// reportAfter is how far the time in the log must lag a node's time to show that ticks are missing.
const reportAfter = model.Instant(tickInterval * 3 / 2)

// reportTime proposes this node's time, which is its own clock plus skew, if the time in the log lags behind it. It returns whether it has.
// It is called right after an answer, because a report that had to wait for a quorum would be stale. A clock without a monotonic reading
// may have been set meanwhile, so with such a clock it reports nothing.
func (m *clusterNode) reportTime(skew model.Instant) bool {
	r, k := m.set.First, m.env.Clock
	if !m.knowsTime.Load() || !k.Corrects() || r.Leader.Elected() {
		return false
	}
	now, behind := k.Own()+skew, model.Instant(0)
	r.State.Look(func(state *machine.Machine) { behind = now - (state.Now - state.Ahead) })
	return behind > reportAfter && r.Log.Post(func(dst []byte, _ model.Instant) []byte { return machine.AppendTimeReport(dst, now) }) == nil
}

func (m *clusterNode) Applied(state *machine.Machine, entries []logapi.Entry, leading bool) (changed bool) {
	if rules := state.Rules(); rules != m.rules {
		m.rules = rules
		changed = true
		m.wake() // so that the groups that are led here get the new rules
	}
	if ended := state.OutageEnded(); ended != 0 {
		m.outageEnded.Store(int64(ended))
	}
	m.followDoubts(state)
	m.cutOffs.applied(entries)
	if !m.anyNode.Load() {
		m.anyNode.Store(state.Shared)
		m.wake()
	}
	if state.Shared && !leading {
		m.env.Clock.Follow(state.Now-state.Ahead, m.ready.Load())
	}
	if state.Shared && leading {
		// The leader keeps giving its clock samples of its own time. After it is deposed, it may first apply a tick that has waited for a
		// quorum. If that were the only sample, it would set the node's time back.
		m.env.Clock.Follow(m.env.Clock.Now(), false)
	}
	if state.Shared && m.listening.Load() {
		changed = changed || !m.isLive() // for findTime
		m.listen(entries, m.set.First.Leader.Elected() && !leading)
	}
	return changed
}

// listen looks for the time of a running cluster in the commands of the metadata group. elected says that this node was just elected and
// does not lead yet. A command may then have waited for a leader since the start of an outage, so only reports of the time count.
func (m *clusterNode) listen(entries []logapi.Entry, elected bool) {
	for i := range entries {
		cmd := entries[i].Cmd
		if machine.KnowsTime(cmd) {
			m.running.Store(true)
		}
		if now, ok := machine.ReportedTime(cmd); ok && elected && !m.knowsTime.Load() {
			m.env.Clock.Follow(now, true)
			m.knowsTime.Store(true)
		}
		if elected || !machine.CarriesTime(cmd) {
			continue
		}
		m.ticks.Add(1)
		if !m.isLive() {
			close(m.live)
		} else if m.Joining() {
			m.wake() // for join
		}
	}
}

// BeforeLead makes a new leader wait until it knows the time, which goes into each of its commands.
func (m *clusterNode) BeforeLead(number uint64, state *machine.Machine) (wait func() bool) {
	if number != replica.MetadataNumber {
		if !m.Joining() {
			return nil
		}
		return func() bool { return m.AwaitReady(context.Background()) == nil }
	}
	m.listening.Store(true)
	if !state.Shared || m.knowsTime.Load() {
		return nil
	}
	sessions := state.SessionsExcept(m.node.Node())
	return func() bool { return m.findTime(sessions) }
}

// findTime sets the time of a node that is elected leader of the metadata group right after its start. It returns false if the broker
// closes.
//
// If another node is running, the time comes from the ticks that this node has seen, or from that node's report. Without a report, the
// time in the log has to suffice. If all nodes were down, the time comes from the wall clocks. findTime assumes that
// case once the given sessions have ended or have been silent for too long, and at once if the wall clocks are close to the time in the
// log. While no majority of the clocks agrees, it waits for further nodes, and in the end takes a time that a majority has reached.
func (m *clusterNode) findTime(sessions []uint32) bool {
	r, k := m.set.First, m.env.Clock
	ctx, end := m.withTimeout(m.trustPeriod())
	defer end()
	for m.env.Running.Err() == nil {
		lead, agreed := m.clocks.Lead()
		set, found := corrected(k.Correction(), lead), true
		changed := r.State.Look(func(state *machine.Machine) {
			now := k.Now()
			ahead := state.Resume(now, set, k.Corrects()).Ahead
			sessions = slices.DeleteFunc(sessions, state.SessionEnded)
			switch {
			case m.knowsTime.Load() || !r.Leader.Elected():
			case m.isLive(), m.running.Load() && ctx.Err() != nil:
				k.Follow(state.Now-state.Ahead, true)
				m.knowsTime.Store(true)
			case agreed && (now+ahead-state.Now <= m.trustPeriod()/2 || len(sessions) == 0 && !m.running.Load()), ctx.Err() != nil:
				k.SetSkew(ahead - state.Ahead + k.Skew())
				m.knowsTime.Store(true)
			default:
				found = false
			}
		})
		if found {
			return true
		}
		select {
		case <-changed:
		case <-m.clocksChanged:
		case <-ctx.Done():
		}
	}
	return false
}

func (m *clusterNode) OutageEnded() model.Instant { return model.Instant(m.outageEnded.Load()) }

func (m *clusterNode) isLive() bool {
	_, live := chans.Await(chans.Ended, m.live)
	return live
}
