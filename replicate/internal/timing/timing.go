package timing

import "time"

const (
	// DefaultRTT is the default of Config.RTT.
	DefaultRTT = 50 * time.Millisecond

	// ElectionRTT is the shortest election timeout, in RTT. Dragonboat draws each timeout between this value and twice as much.
	ElectionRTT = 10

	// MinLease is the shortest lease. It is long enough for an election on a busy machine.
	MinLease = 10 * time.Second
)

// Timeouts derives the timeouts that several packages share from Config.RTT, the time unit of Raft.
type Timeouts struct{ RTT time.Duration }

// Election returns the minimum time without a leader before an election.
func (t Timeouts) Election() time.Duration { return ElectionRTT * t.RTT }

// Request returns how long one request to Dragonboat, such as a proposal or a read index, waits for its result.
func (t Timeouts) Request() time.Duration { return max(2*time.Second, 4*t.Election()) }

// Leaderless returns how long a group can be without a leader before a node concludes that it reaches no majority.
func (t Timeouts) Leaderless() time.Duration { return max(2*time.Second, 10*t.Election()) }

// Transfer returns the time after which a transfer of leadership has failed, and Dragonboat accepts another request.
func (t Timeouts) Transfer() time.Duration { return t.Election() + 2*t.RTT }

// Lease returns how long a node may be unreachable before the other nodes requeue its unacked deliveries.
func (t Timeouts) Lease() time.Duration { return max(MinLease, 20*t.Election()) }

// Return returns how long the cluster waits for a member that has stopped in good order, before it drops or replaces that member.
func (t Timeouts) Return() time.Duration { return 2 * t.Lease() }

// Forming returns how long a majority of empty nodes waits for the other members before it forms a cluster.
func (t Timeouts) Forming() time.Duration { return 10 * t.Election() }

// Admission returns how long a member may take to admit a node again that has lost its data.
func (t Timeouts) Admission() time.Duration { return max(20*time.Second, 40*t.Election()) }

const (
	// ProbeTimeout is how long Start waits for members that neither answer nor refuse.
	ProbeTimeout = time.Second

	// StartGrace is how long after Start a node waits before it reports a state that it has seen from the beginning, such as an absent
	// member. Members never start at the same moment.
	StartGrace = 30 * time.Second
)
