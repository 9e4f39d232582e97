// Package layout records which nodes store each Raft group, and how that changes. It has no I/O, clock or goroutine. Package placement
// chooses the moves; this package turns them into durable state and into steps.
//
// # Rules
//
//  1. The [Layout] is in the log of the metadata group. Each [Group] changes by compare-and-swap of its version.
//  2. A replica id is used once in a group. A slot belongs to one generation of its node, so a node that has lost its data never votes
//     under an id that it had before.
//  3. The leader of the metadata group starts and cancels moves. The leader of the group takes their steps, and ends them.
//  4. The group's own membership decides how a move ends: it is aborted once its replica id is among the removed ones, and complete once
//     the old replica is gone. Each step is a compare-and-swap of that membership, so a leader with an outdated layout does no harm.
//  5. A node deletes a replica only when the layout has no slot for it, which is after its removal from the group or a revival.
//
// # Files
//
//   - doc.go: this overview
//   - layout.go: the state, and its changes
//   - revival.go: continuing a group without a majority from one replica
//   - plan.go: the next change, for the leader of the metadata group
//   - wants.go: how many replicas each group should have
//   - movestep.go: the next step, for the leader of a group
package layout
