// Package replicate is the engine that lets a bourse broker survive the loss of a machine. It replicates each of the broker's logs as a
// Raft group across the nodes of a cluster, using Dragonboat. The engine interface and Dragonboat call such a group a shard, as do the
// exported fields and the log attributes that hold its number.
//
//	node, err := replicate.Start(replicate.Config{
//		Name:   os.Getenv("BOURSE_NAME"), // unique, and the same for the instance that replaces this one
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
// All instances use the same Config, except for Name. Later ones join as spares, and Broker.Shutdown is enough to end one. [Import] and
// [Restore] start a cluster with the data of a single process or of a backup, and [Recover] with what is left after a majority is lost.
//
// For deployment, and for how a clustered broker differs from a single process, see docs/cluster/start.md. For replicas and zones see
// docs/cluster/placement.md.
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
// Proposing on any node and leader balancing start when the broker calls Node.Share. Until then, while the node starts,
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
// A directory whose log is in Dragonboat's Pebble store keeps using that store until Replace is called. Such a node holds all commands in
// memory. If its newest file is corrupt, it silently loses the entries after the corruption and continues to vote.
//
// # Crash-only design
//
// A node fails when it cannot write or fsync its log, since it could otherwise confirm data that it has not stored. It also fails once if
// it discovers at run time that its data is corrupt or stale. All calls of its broker then return bourse.ErrStorage, and Health.Live is
// false. Exit on that error, and run nodes under a supervisor; restarting is always safe. A lack of file descriptors, inodes or disk space
// is no failure. Nor is it one that a node was removed or replaced: it shuts its broker down, see [Node.Removed].
package replicate
