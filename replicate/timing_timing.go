package replicate

import "time"

const (
	// electionRTT is the shortest election timeout, in RTT. Dragonboat draws each timeout between this value and twice as much.
	electionRTT = 10

	// leastLease is the shortest lease. It is long enough for an election on a busy machine.
	leastLease = 10 * time.Second
)

// timings derives the timeouts that several packages share from Config.RTT, the time unit of Raft.
type timings struct{ RTT time.Duration }

// election returns the minimum time without a leader before an election.
func (t timings) election() time.Duration { return electionRTT * t.RTT }

// timeout returns how long one request to Dragonboat, such as a proposal or a read index, waits for its result.
func (t timings) timeout() time.Duration { return max(2*time.Second, 4*t.election()) }

// patience returns how long a group can be without a leader before a node concludes that it reaches no majority.
func (t timings) patience() time.Duration { return max(2*time.Second, 10*t.election()) }

// attempt returns the time after which a transfer of leadership has failed, and Dragonboat accepts another request.
func (t timings) attempt() time.Duration { return t.election() + 2*t.RTT }

// lease returns how long a node may be unreachable before the other nodes requeue its unacked deliveries.
func (t timings) lease() time.Duration { return max(leastLease, 20*t.election()) }

// formWait returns how long a majority of empty nodes waits for the other members before it forms a cluster.
func (t timings) formWait() time.Duration { return 10 * t.election() }

// admitLimit returns how long a member may take to admit a node again that has lost its data.
func (t timings) admitLimit() time.Duration { return max(20*time.Second, 40*t.election()) }

const (
	// probeLimit is how long Start waits for members that neither answer nor refuse.
	probeLimit = time.Second

	// startGrace is how long a state that has lasted since the start is no problem, because members never start at the same moment.
	startGrace = 30 * time.Second
)
