// Package rounds decides when the batches of a node leave, so that they share Raft entries, messages and fsyncs.
//
// # The rounds of a node
//
// A node with many commands in flight is busy. Its logs then send together: a batch that is not full waits until each batch of the last
// round is applied. A follower sends it straight to the leader. A log whose batch misses the time limit of its round is late. No round
// waits for it until it is fast again, and it keeps one batch in flight meanwhile.
//
// # Slow disks
//
// Dragonboat has one step worker for all groups of a node, and it handles no message while it waits for an fsync. Under a steady load every
// step worker is always in an fsync, and each stage of a command waits for one: a follower forwards it, the leader sends it, the followers
// store it, the leader counts their answers, and they learn of the commit. Only one of these fsyncs stores the command.
//
// A node whose disk is slow does three things about that:
//
//   - As a follower it sends its batches straight to the leader, past its own step worker, even if it is not busy.
//   - When a batch is applied, the next one waits for the callers that have just got their outcome.
//   - As a leader it joins the rounds of all nodes into one.
//
// # The round of a leader
//
//  1. The leader sends some entries of one group and stores them. From then on it holds back the proposals for that group.
//  2. So it is idle when the answers arrive, and commits at once. The followers are idle too when they learn of the commit.
//  3. Each node that had a batch in the round sends its next one, and then tells the leader that it is ready.
//  4. When all are ready, the leader passes the proposals to Dragonboat in one step, which begins the next round.
//
// No such wait lasts longer than two fsyncs. A leader gives up rounds for a while if they do not pay: when the network or a follower is
// slower than its disk, when it also stores the entries of other groups, or when the load is so heavy that only throughput matters.
//
// Nothing here changes what is fsynced before an answer, a vote or a commit. Proposals are only delayed or take another way, and a log
// copes with any that are lost or overtaken. A node with a Pebble store sets no marks, and no leader waits for it.
//
// # Goroutines and locks
//
// The package has no goroutine. Saving and Saved run on the step worker, which is also the one that waits in step 4. A timer ends a round
// that takes too long. The locks of the schedule and of the gate are taken after that of a log. Only Env.Inject and pokes are called under
// them.
//
// # Files
//
//   - pacer.go: what the node calls
//   - schedule.go: the rounds of a node
//   - disk.go: whether the disk is slow
//   - proposer.go: what the log of a group calls
//   - messages.go: what a follower sends to the leader
//   - callers.go: waiting for callers that return at once
//   - step.go: what a step of Dragonboat stores and commits
//   - leader.go: the rounds of a leader, and when it gives them up
//   - gate.go: holding back proposals, and waiting for the nodes of a round
package rounds
