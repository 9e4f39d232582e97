//go:build linux

package faults

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate/test/internal/faults/app"
	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
	"github.com/boursemq/bourse/replicate/test/internal/faults/world"
)

// member is a machine with a volume, on which one process after the other runs.
type member struct {
	args       app.Args
	volume     world.Volume // nil for a client
	slot       int
	serverName string // the name by which clients find it; "": none
	bursts     int

	process *process  // the last one
	started time.Time // when that process was started
	down    bool      // it is not meant to run, so the supervisor leaves it alone
	mayEnd  bool      // its data is old or corrupt, so it may end its process once
}

func (m *member) String() string { return fmt.Sprintf("m%d (%s)", m.args.Member, m.args.Role) }

// hostName returns that of a fixed member.
func (m *member) hostName() string {
	host, _, _ := net.SplitHostPort(m.args.Config.RaftAddress)
	return host
}

func (m *member) alive() bool {
	select {
	case <-m.process.Ended():
		return false
	default:
		return true
	}
}

func (r *run) newMember(role history.Role) *member {
	r.numbering.member++
	m := &member{slot: app.NoSlot, down: true}
	m.args = app.Args{Member: r.numbering.member, Role: role, IP: r.world.NewMachine(), HostName: fmt.Sprint("host", r.numbering.member)}
	if role != app.Client {
		m.volume = r.world.NewVolume()
	}
	return m
}

func (r *run) addMember(role history.Role) *member {
	m := r.newMember(role)
	r.members = append(r.members, m)
	return m
}

func filter[T any](all []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(x T) bool { return !keep(x) })
}

func every[T any](all []T, ok func(T) bool) bool {
	return !slices.ContainsFunc(all, func(x T) bool { return !ok(x) })
}

func without(members []*member, out ...*member) []*member {
	return filter(members, func(m *member) bool { return !slices.Contains(out, m) })
}

// brokers returns the members that have data.
func (r *run) brokers() []*member {
	return filter(r.members, func(m *member) bool { return m.volume != nil })
}

// running returns the members that are meant to run, including those that are leaving.
func (r *run) running() []*member {
	return filter(slices.Concat(r.members, r.leaving), func(m *member) bool { return !m.down })
}

func (r *run) modeOf(m *member) app.Mode {
	mode := r.mode
	mode.Slot = m.slot
	mode.Bursts = m.bursts
	return mode
}

func (r *run) setMode(change func(*app.Mode)) {
	change(&r.mode)
	for _, m := range r.running() {
		m.process.Send(app.Order{Verb: app.SetMode, Mode: r.modeOf(m)})
	}
}

// burst makes the publishers of some members call now.
func (r *run) burst(members ...*member) {
	for _, m := range members {
		m.bursts++
		m.process.Send(app.Order{Verb: app.SetMode, Mode: r.modeOf(m)})
	}
}

func (r *run) start(m *member) {
	if e := &r.current; !e.shutDown.IsZero() && time.Since(e.shutDown) >= returnAfterShutdown {
		e.late = append(e.late, m)
	}
	r.numbering.process++
	args := m.args
	args.Process = r.numbering.process
	args.Plan = r.plan
	args.Mode = r.modeOf(m)
	args.Config.FastTransient = args.Role == app.Node && r.transients.drawOption()
	r.sayf("start %v as p%d%s", m, args.Process, map[bool]string{true: ", with FastTransient"}[args.Config.FastTransient])
	m.started = time.Now()
	p := r.observer.newProcess(args)
	if !args.Stranger {
		r.observer.note(p, history.Event{Kind: history.Runs, IP: args.IP, Text: string(args.Role)})
	}
	p.Process = r.world.Start(args, m.volume, func(out app.Output) { r.observer.take(p, out) })
	m.process = p
	m.down = false
}

func (r *run) startShuffled(members []*member) {
	for _, i := range r.random.Perm(len(members)) {
		r.wait(r.draw(300 * time.Millisecond))
		r.start(members[i])
	}
}

// ended notes that the process of a member has ended. The member is down from now on.
func (r *run) ended(m *member) app.Exit {
	m.down = true
	r.current.ends++
	r.observer.note(m.process, history.Event{Kind: history.Ended, Text: string(m.process.Exit().Reason)})
	return m.process.Exit()
}

// note records what the director does to some members.
func (r *run) note(kind history.Kind, members ...*member) {
	for _, m := range members {
		r.observer.note(m.process, history.Event{Kind: kind})
	}
}

// hinder says that a fault keeps some members from their work, although they may run, until release is called.
func (r *run) hinder(members ...*member) (release func()) {
	r.note(history.Hindered, members...)
	return func() { r.note(history.Freed, members...) }
}

// kill is kill -9. The members stay down until start.
func (r *run) kill(members ...*member) {
	for _, m := range members {
		if m.down {
			continue
		}
		r.sayf("kill %v", m)
		m.process.Kill()
		if exit := r.ended(m); exit.Reason != app.Killed {
			r.judgeExit(m, exit)
		}
	}
}

// stop shuts members down in a drawn way, all at once. They stay down until start.
func (r *run) stop(members ...*member) { r.stopBy(pick(r, stopMethods...), members...) }

var stopMethods = []app.StopMethod{app.Close, app.Shutdown, app.ServersFirst}

func (r *run) stopBy(method app.StopMethod, members ...*member) {
	whole := len(members) == 1 && len(r.running()) == len(r.members) && !r.has(placed)
	for _, m := range members {
		r.sendStop(m, method)
	}
	for _, m := range members {
		r.until(fmt.Sprint(m, " has shut down"), settleLimit, func() bool { return !m.alive() })
		// Without a majority a shutdown may report that it could not finish.
		if exit := r.ended(m); exit.Reason != app.Stopped || whole && exit.Text != "" {
			r.judgeExit(m, exit)
		}
	}
}

// returnAfterShutdown is a little less than a cluster waits for a member that has called Shutdown, since a start takes time too.
const returnAfterShutdown = 2*lease - lease/4

// sendStop tells a member to stop. Beside spares, a node that calls Shutdown may hand over, and is replaced unless it is soon back.
func (r *run) sendStop(m *member, method app.StopMethod) {
	r.sayf("stop %v by %s", m, method)
	m.down = true
	if method != app.Close && m.volume != nil && r.has(joined) && len(r.brokers())+len(r.leaving) > r.voters {
		r.current.shutDown = cmp.Or(r.current.shutDown, time.Now())
	}
	m.process.Send(app.Order{Verb: app.Stop, Method: method})
}

// supervise restarts the processes that have ended for a good reason. Any other end fails the run, and so does a Wrong event.
func (r *run) supervise() {
	if r.observer.hasWrong() {
		r.abort()
	}
	for _, m := range r.running() {
		if !m.alive() && r.judgeExit(m, r.ended(m)) {
			r.start(m)
		}
	}
}

// judgeExit returns only if a process had the right to end by itself. It reports whether the member should run again.
func (r *run) judgeExit(m *member, exit app.Exit) (restart bool) {
	r.sayf("%v has ended: %s %s", m, exit.Reason, exit.Text)
	switch {
	case exit.Reason == app.Removed && slices.Contains(r.leaving, m):
		return false
	case exit.Reason == app.Replaced && (r.current.outlasted || slices.Contains(r.current.late, m)):
	case exit.Reason == app.BadData && m.mayEnd:
		m.mayEnd = false
		if !m.process.args.NoOnFailure {
			r.outcome.Figures["calls of OnFailure"]++
		}
	case exit.Reason == app.Refused && m.mayEnd && strings.Contains(exit.Text, "MEMBERS is corrupt. Empty the directory"):
		m.mayEnd = false
		r.empty(m)
	case exit.Reason == app.AtStep:
		r.diedAtStep(m)
	case exit.Reason == app.Poisoned:
		r.current.poisonings++
	case exit.Reason == app.BadRelease: // crashLoop restarts it, after a backoff
		return false
	default:
		r.failf("%v has ended by itself: %s: %s", m, exit.Reason, exit.Text)
	}
	return true
}

// The limits of waits in virtual time. In real time there is only one, which ends a hang.
const (
	// serveLimit is how soon after a fault all must work again. It covers the lease of a process that has died, and a member that is
	// replaced after another lease.
	serveLimit = 3 * lease
	// settleLimit is for backlogs, moves of replicas and changes of members.
	settleLimit = 3 * time.Minute
	hangLimit   = 5 * time.Minute
)

func (r *run) limit(virtualLimit time.Duration) time.Duration {
	if r.has(real) {
		return max(hangLimit, virtualLimit)
	}
	return virtualLimit
}

const pollInterval = 100 * time.Millisecond

// until waits for a condition, and fails the run if that takes too long.
func (r *run) until(what string, limit time.Duration, ok func() bool) {
	if !r.within(r.limit(limit), ok) {
		r.hangf("not within %v: %s", r.limit(limit), what)
	}
}

func (r *run) within(limit time.Duration, ok func() bool) bool {
	for end := time.Now().Add(limit); !ok(); r.wait(pollInterval) {
		if time.Now().After(end) {
			return false
		}
	}
	return true
}

// withinBehindSuspects is within for a wait that depends on a queue, which ok may change. Any message becomes a suspect if faults end its
// consumer twice. It then waits as the manual says, and so do the messages behind it.
func (r *run) withinBehindSuspects(limit time.Duration, queue *string, ok func() bool) bool {
	end := time.Now().Add(limit)
	for left := limit; !r.within(left, ok); {
		left = time.Until(end.Add(history.SuspectsDelay(r.observer.events(), r.rules, *queue)))
		if left <= 0 {
			return false
		}
	}
	return true
}

// untilEach waits until each of the members has reported a status that meets a condition.
func (r *run) untilEach(members []*member, what string, limit time.Duration, ok func(*app.Status) bool) {
	end := time.Now().Add(limit)
	for _, m := range members {
		r.until(fmt.Sprint(m, ": ", what), time.Until(end), func() bool { return ok(r.status(m)) })
	}
}

// wait lets time pass.
func (r *run) wait(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); r.supervise() {
		step := time.Until(end)
		if len(r.running()) > 0 {
			step = min(step, pollInterval)
		}
		<-time.After(max(step, time.Nanosecond))
	}
}

// draw returns a duration below most.
func (r *run) draw(most time.Duration) time.Duration {
	return time.Duration(r.random.Int64N(int64(most)))
}

// send gives an order, and returns the channel for its reply.
func (r *run) send(m *member, order app.Order) <-chan app.Reply {
	r.numbering.order++
	order.ID = r.numbering.order
	reply := r.observer.expect(order.ID)
	m.process.Send(order)
	return reply
}

// call gives an order and waits for the reply. If the process ends first, that is the error.
func (r *run) call(m *member, order app.Order) app.Reply {
	if order.Timeout == 0 && !r.plan.Measures {
		order.Timeout = r.limit(settleLimit)
	}
	var late <-chan time.Time
	if order.Timeout > 0 {
		late = time.After(order.Timeout + r.limit(2*time.Minute))
	}
	p, replies := m.process, r.send(m, order)
	for {
		select {
		case reply := <-replies:
			return reply
		case <-p.Ended():
			r.supervise()
			return app.Reply{Err: "the process has ended"}
		case <-late:
			r.hangf("%v does not answer the order %q, although its context has ended", m, order.Verb)
		case <-time.After(pollInterval):
			r.supervise()
		}
	}
}

// succeed is call for an order that must not fail.
func (r *run) succeed(m *member, order app.Order) app.Reply {
	reply := r.call(m, order)
	if reply.TimedOut {
		r.hangf("%v has timed out at the order %q: %s", m, order.Verb, reply.Err)
	} else if reply.Err != "" {
		r.failf("%v has failed at the order %q: %s", m, order.Verb, reply.Err)
	}
	return reply
}

// status returns the zero Status for a process that has ended.
func (r *run) status(m *member) *app.Status {
	if reply := r.call(m, app.Order{Verb: app.Report}); reply.Status != nil {
		return reply.Status
	}
	return &app.Status{}
}

// survey returns the statistics of a broker, and checks its memory.
func (r *run) survey(m *member) *bourse.Stats {
	var stats *bourse.Stats
	r.until(fmt.Sprint(m, " reports its statistics"), settleLimit, func() bool {
		if reply := r.call(m, app.Order{Verb: app.Survey}); reply.Status != nil {
			stats = reply.Status.Stats
		}
		return stats != nil
	})
	if stats.Memory.Used-stats.Memory.DoneSteps > stats.Memory.Limit {
		r.failf("%v is beyond its memory limit: %+v", m, stats.Memory)
	}
	return stats
}
