// Package replicate is the engine that lets a bourse broker survive the loss of a machine. It replicates each of the broker's logs as a
// Raft group across the nodes of a cluster, using Dragonboat. The engine interface and Dragonboat call such a group a shard, as do the
// fields and parameters here that hold its number.
//
//	node, err := replicate.Start(replicate.Config{
//		Dir:    "data",
//		Listen: ":7000",
//		Join:   []string{"a.example:7000", "b.example:7000", "c.example:7000"},
//		Expect: 3,
//		Secret: os.Getenv("BOURSE_SECRET"),
//	})
//	if err != nil {
//		return err
//	}
//	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: node})
//
// All instances use the same Config. Later ones join as spares, and [Node.Leave] takes a node out. [Import] and [Restore] start a cluster
// with the data of a single process or of a backup, and [Recover] with what is left after a majority is lost.
//
// For deployment and operation see docs/cluster.md, for replicas and zones docs/cluster-placement.md, and for the guarantees of a clustered
// broker docs/cluster-semantics.md.
//
// # Engine guarantees
//
//   - When a command's Done is called without an error, the command is fsynced on a majority of its group's voters. It is not lost as long
//     as a majority of their disks survives. This holds for every proposal, whatever durability it asks for.
//   - All replicas apply the same commands in the same order, and give them the same Index, Ref and Answer.
//   - A command is applied exactly once, even if it had to be resent. Commands that one goroutine proposes on one node are applied in the
//     order of the calls.
//   - ErrNotLeader and ErrClosed mean that the command is not in the log and never will be. ErrUnknownOutcome occurs only if, while the
//     command was in flight, this node was closed without a quorum, crashed, or fell so far behind that it received a snapshot.
//     It also occurs, together with ErrDiskFull, if full disks keep the node from applying anything for a whole Node.Lease,
//     and if only this group has had no majority for that long.
//   - Every node accepts proposals for every group, and resends those that are lost when a leader fails. Without a quorum, proposals wait;
//     once 4 MiB are waiting, Propose blocks.
//   - A node acts as a group's leader only after it has applied everything that earlier leaders committed. A deposed leader stops when it
//     applies or hears of its successor's first entry. Until then two nodes may both act as leader, so correctness must not depend on there
//     being only one.
//   - Leaders are balanced across the nodes by count and by load, unless Config.KeepLeaders is set. A node transfers its leaderships before
//     it closes.
//
// Proposing on any node and leader balancing start when the broker calls Node.Share. Before that, which happens only during an upgrade,
// followers reject proposals with ErrNotLeader.
//
// # Limits
//
//   - A cluster has at most [MaxNodes] members, of which at most [MaxMembers] vote in the metadata group. It has at most 14 while
//     every member holds a replica of every group; see Config.Replicas.
//   - With Config.Members instead of Config.Join the set of members is fixed, although their addresses may change.
//   - A node accepts frames of up to 128 MiB, up to 128 connections that have not finished their handshake, and up to 512 that have.
//
// # Storage
//
// All groups on a node share one write-ahead log, and a command stays in that log as long as a message refers to it. A node whose directory
// is empty, corrupt or stale does not vote. It rejoins automatically and copies all data from the other members, unless Config.NoRejoin is
// set. With Config.Join, an empty directory is a new node.
//
// A directory created by release d38068a keeps using Dragonboat's Pebble store until Replace is called. Such a node holds all commands in
// memory. If its newest file is corrupt, it silently loses the entries after the corruption and continues to vote.
//
// # Crash-only design
//
// The process exits when a node cannot write or fsync its log, or when Dragonboat finds its own files inconsistent. A node that continued
// after a failed fsync could confirm data that it has not stored. The process also exits once if a node discovers at run time that its data
// is corrupt or stale. Run nodes under a supervisor; restarting is always safe. A node that was removed or replaced does not end the
// process: it shuts its broker down, see [Node.Removed].
//
// # Files
//
// The node:
//
//   - doc.go: this overview
//   - config.go: Config, its validation, and the settings passed to Dragonboat
//   - engine.go: Node, Start, and the opening and closing of groups
//   - seams.go: what package internal/seam offers to tests
//   - errors.go: translation of Dragonboat's errors
//   - logger.go: the bridge from Dragonboat's logger to slog
//   - suspend.go, suspend_linux.go, suspend_other.go: detection of system suspend, for leases
//
// Replication:
//
//   - proposer.go: batching and proposing commands, and tracking their outcome
//   - linger.go: when a batch waits for more commands
//   - batch.go: the format of a Raft entry
//   - stream.go: proposals from followers, with ordering and deduplication
//   - repeat.go: when to resend batches that may be lost or only slow
//   - machine.go: the Raft state machine that applies batches
//   - snapshot.go: the snapshot format
//   - snapshotsend.go: sending a snapshot with its message bodies
//   - blocktransfer.go, snapshotreceive.go: incremental catch-up: the protocol, and its receiver
//   - compact.go: when to take a snapshot, and how much log to keep
//   - shrink.go: Node.Compact
//   - catchup.go: suppression of repeated sends to a lagging follower
//   - heartbeat.go: heartbeats for non-voting replicas, which Dragonboat omits during reads
//   - echo.go: avoids sending a batch back to the follower that proposed it
//
// Message bodies:
//
//   - body.go: the interface for retained commands
//   - bodylog.go, bodyblock.go: commands retained in the Raft log, and the format of their blocks
//   - bodysnapshot.go: capturing, repacking and restoring them for snapshots
//   - bodypin.go: keeping bodies readable for a backup
//   - bodymemory.go: commands retained in memory, for directories with a Pebble store
//
// Leadership:
//
//   - failover.go: immediate election after a leader's process has died
//   - handover.go: leadership transfer
//   - spread.go: leader balancing
//
// Network:
//
//   - transport.go: the transport that Dragonboat uses
//   - frame.go: the wire format
//   - listen.go, serve.go: listening, and serving incoming connections
//   - dial.go, link.go: outgoing connections, and reconnecting
//   - remote.go: binds connections to one peer process
//   - hello.go, mismatch.go: the handshake, and the comparison of configurations
//   - call.go: requests on a connection of their own, also from a process that is no member
//   - ping.go, peers.go: pings, and the peer table that they update
//   - tls.go, tlswatch.go: TLS setup, reloading of credentials, and certificate problems
//   - address.go: address validation
//   - addressbook.go, libraryaddress.go: the members' current addresses, and the original ones that Dragonboat knows
//
// Changing members, by the rules of internal/membership:
//
//   - joinconfig.go: validation of Config.Join and Config.Members, and finding the node's own address
//   - seek.go: forming or joining a cluster, and finding members that have moved
//   - membersfile.go: the MEMBERS file, and the node's id
//   - roll.go: the newest member table, and the connections that follow from it
//   - tablelog.go: the member table in the log of the metadata group, and the replicas with which a group begins
//   - reconcile.go: the coordinator, which brings every Raft group in line with the table
//   - leave.go: Leave, Remove and SetVoters, and the shutdown of a removed node
//
// Placement, by the rules of internal/placement and internal/layout:
//
//   - placing.go: the layout in the log of the metadata group, questions about it, Rebalance and PauseMoves
//   - placeplan.go: the leader of the metadata group founds groups, and starts and cancels moves
//   - placereport.go: what leaders tell all nodes about their groups, and the layout in Stats
//   - mover.go: the leader of a group takes the steps of its move
//   - seats.go: starting and deleting this node's replicas
//   - guest.go, visitor.go: using a group without a replica, and serving such a guest
//   - passage.go: the connection between a guest and a host
//
// Identity and health:
//
//   - roster.go: connects the rules of internal/identity to the transport
//   - recordfile.go: the IDENTITY file
//   - entry.go, entrytext.go: forming, entering or rejoining a cluster, and the messages about it
//   - replace.go: Replace, and the membership changes for a new replica
//   - features.go: feature negotiation for rolling upgrades
//   - health.go, caughtup.go: detection of health problems, and of whether the node is caught up
//   - problems.go, report.go: the list of current problems, and the member states for Stats and Health
//
// The data directory:
//
//   - directory.go: its layout, and scrubbing for corruption
//   - foreigndir.go: refuses a directory that holds other data
//   - dirwatch.go: detects deletion or replacement while the node runs
//   - hostname.go, snapshotpaths.go: migration after a change of host name or mount path
//   - ownership.go, ownership_unix.go, ownership_windows.go: owner and permissions of new files
//   - disk.go: exits the process after a failed write to a Pebble store
//   - space.go: free space accounting
//   - spaceadmit.go, spacereceive.go: admission control for proposals, and for incoming entries and snapshots
//   - spacestall.go: fails proposals that full disks or lost replicas have blocked for a whole lease
//   - ballast.go: reserved space for a full disk
//   - import.go: Import and Restore, and the steps that make them repeatable
//   - importsource.go, importfill.go: locking and retiring the source; writing the first snapshot of each group
//
// The directories of stopped nodes:
//
//   - recover.go: Check, Export, PlanRecovery and Recover
//   - recoverplan.go, recoverreport.go: choosing the most complete copy of each group, and the report of what may be lost
//   - stopped.go, stopped_unix.go, stopped_windows.go: opening, locking and verifying a directory without writing to it
//   - stoppedgroup.go, stoppedsnapshot.go: replaying a group, and reading Dragonboat's snapshot files
//   - stoppedpebble.go, stoppedfs.go: reading a Pebble store; where the writes of an opened log go
package replicate
