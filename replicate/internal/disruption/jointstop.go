package disruption

import (
	"sync/atomic"
	"time"

	"github.com/boursemq/bourse/internal/chans"
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/group"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/stopper"
	"github.com/boursemq/bourse/replicate/internal/timing"
)

// jointStopTimeout is how long a node that has finished waits for the others at most. It is twice the default grace period of handlers.
const jointStopTimeout = 20 * time.Second

// JointStop lets nodes that stop together commit their last commands. Otherwise the first to finish would leave the last ones without a
// majority. Its methods may be called concurrently.
type JointStop struct {
	env      JointStopEnv
	finished atomic.Bool
	expected atomic.Int32 // the calls of ExpectStop
}

// JointStopEnv is what a JointStop needs from its node.
type JointStopEnv struct {
	NodeID  uint64
	Timing  timing.Timeouts
	Cluster *clustermap.Map
	Peers   *peers.Table
	Stopper *stopper.Stopper
	Groups  *group.Registry

	// Announce sends a hello to all members now.
	Announce func()
}

// NewJointStop returns the state of a node that has not finished.
func NewJointStop(env JointStopEnv) *JointStop { return &JointStop{env: env} }

// Finished returns peers.Hello.Finished.
func (s *JointStop) Finished() bool { return s.finished.Load() || s.env.Stopper.Stopped() }

// MayStop returns peers.Hello.MayStop.
func (s *JointStop) MayStop() bool { return s.expected.Load() > 0 }

// ExpectStop makes MayStop true until drained is closed, and the program has had a moment to begin its shutdown. A Work that ends at once
// is not worth the hellos.
func (s *JointStop) ExpectStop(drained <-chan struct{}) {
	if !s.env.Stopper.Sleep(s.env.Timing.RTT) || chans.IsClosed(drained) {
		return
	}
	if s.expected.Add(1) == 1 {
		s.env.Announce()
	}
	select {
	case <-drained:
	case <-s.env.Stopper.Done():
	}
	if s.env.Stopper.Sleep(2*s.env.Timing.Election()) && s.expected.Add(-1) == 0 {
		s.env.Announce()
	}
}

// mayStopNext reports whether a member that has not begun to stop seems about to.
func mayStopNext(view peers.View) bool {
	return view.Serves() && view.Hello != nil && view.Hello.MayStop && !view.Hello.Progress.Leaving
}

// Await announces that this node has nothing more to commit, and returns when the others no longer need its replicas. It returns at once if
// each of its groups has a majority of nodes that keep running, and soon after hurried has returned true.
func (s *JointStop) Await(hurried func() bool) {
	s.finished.Store(true)
	s.env.Announce()
	began := time.Now()
	lastStop, running := began, 0
	for time.Since(began) < jointStopTimeout && !hurried() {
		others := s.survey()
		gap := s.longestGap(others)
		if len(others.running) < running {
			lastStop = time.Now()
		}
		running = len(others.running)
		moreMayStop := running > 0 && time.Since(lastStop) < gap
		if gap == 0 || !others.unfinished && !moreMayStop || !s.env.Stopper.Sleep(s.env.Timing.RTT/5) {
			return
		}
	}
}

// otherMembers is what the members that this node reaches are doing.
type otherMembers struct {
	running    map[uint64]bool // they have not begun to stop
	unfinished bool            // one has begun to stop or seems about to, and may have commands to commit
}

// survey reads from the hellos which members are stopping.
func (s *JointStop) survey() otherMembers {
	others := otherMembers{running: map[uint64]bool{}}
	for _, node := range s.env.Cluster.Others() {
		switch view := s.env.Peers.View(node); {
		case !view.Serves():
		case view.Hello == nil || !view.Hello.Progress.Leaving:
			others.running[node] = true
			others.unfinished = others.unfinished || mayStopNext(view)
		case !view.Hello.Finished && !view.Hello.Progress.Drained:
			others.unfinished = true
		}
	}
	return others
}

// longestGap returns how long to wait for a running member to begin its stop, since the signals of a supervisor never arrive at the same
// moment. It is 0 if no group depends on this node.
func (s *JointStop) longestGap(others otherMembers) (gap time.Duration) {
	for _, l := range s.env.Groups.AllHosted() {
		voters := s.env.Cluster.VotersIn(l.ID())
		up, running := 0, 0
		for node := range voters {
			if s.env.Cluster.MayBeUp(node) {
				up++
			}
			if others.running[node] {
				running++
			}
		}
		_, votes := voters[s.env.NodeID]
		switch majority := len(voters)/2 + 1; {
		case !votes || running >= majority || up < majority:
		case running < len(voters)-1:
			return 2 * s.env.Timing.Election()
		default:
			// A group of one or two voters depends on this node in a rolling restart too. So it only waits for hellos that are on their way.
			gap = s.env.Timing.RTT
		}
	}
	return gap
}
