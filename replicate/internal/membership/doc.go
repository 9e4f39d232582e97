// Package membership decides who the members of a cluster are, and how that changes. It has no I/O, clock or goroutine.
//
// # Rules
//
//  1. Empty nodes form a cluster only if every node that they can find has durably promised itself to the same proposal. A node keeps its
//     promise until the proposer gives up. So two clusters never form among nodes whose Join addresses overlap.
//  2. The [Table] is the desired state. It changes only by compare-and-swap in the log of the metadata group, so a table with a higher
//     version can be taken from any member.
//  3. A node enters as a spare, with a non-voting replica in each Raft group. It is promoted only if voters are missing or its zone
//     has too few, and in each group only after it has caught up there. A voter beyond the wanted number is demoted. Where several
//     voters leave, each gives up its vote before the next spare is promoted. One that is down does so before the first.
//  4. One member at a time is promoted, demoted or removed. Each step follows from the table and the groups' actual members, so any
//     node can continue after a crash.
//  5. No step leaves a group with fewer running voters than a majority, or the two ends of a broken link without a relay.
//  6. A replica is removed only on evidence in the table, never because the table lacks it. So an outdated table does no harm.
//  7. A Config.Name passes to an empty node only after its holder has been unreachable for a lease. A member with data replaces nobody.
//  8. A member that has stopped in good order is waited for only briefly. It is removed, like any other, only when it stores nothing.
//
// # Files
//
//   - doc.go: this overview
//   - table.go: the table, and the requests that change it
//   - plan.go: the next change of the table, and the next step in a Raft group
//   - demote.go: which voter becomes a spare, and when votes move between zones
//   - cancel.go: cancelled and tentative removals
//   - holding.go: describing what a removal waits for
//   - names.go: what nodes are called, and which member takes the place of which
//   - newcomers.go: which members are new
//   - stops.go: requests and reservations to stop
//   - shutdown.go: members that stop in good order, and who takes their votes
//   - namesakes.go: admitting and replacing members by their names
//   - restoration.go: which of two clusters with the same jobs goes on
//   - forming.go: how empty nodes agree on the first table
package membership
