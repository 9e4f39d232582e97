// Package handover transfers the leadership of a Raft group under load.
//
// Dragonboat transfers the leadership on request, but the successor does not campaign while it has a committed entry left to apply, which
// under load it nearly always has. The leader then drops all proposals for an election timeout, and ignores further requests. So the nodes
// first pause the log. They coordinate through notes, which are entries of the log itself. A note is a call or an answer:
//
//  1. A call names a successor. It comes from the leader if the leader is leaving, and otherwise from the successor.
//  2. Each node that applies the call holds its batches back and answers. The answer follows all batches that the node has sent.
//  3. The successor applies the answers, including its own, so it is alive and does not lag. It asks Dragonboat for the leadership.
//  4. All nodes go on when they know the new leader, or after the time of an election.
//
// A node that is down or lags does not answer. The successor then waits until no entry has been applied for 2 RTT.
// If the leader is leaving and the successor that it named is not willing, the first willing node takes its place.
//
// An election renews leases, since nobody could use the group for a while. A handover must not, or each would delay the jobs of the dead.
// But a leader that was just elected may hand over before it has renewed them. So a leader that has been serving says so in a further
// note, and without that note its successor counts as elected (Handover.SmoothUntil).
//
// Notes change no state. A note that is lost, late or repeated costs a pause or a renewal at worst.
//
// The package has no goroutines, no locks and no clock: the log of the group calls Handover.Step.
package handover
