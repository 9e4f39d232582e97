// Package replicate is the engine that lets a bourse broker survive the loss of machines. Every shard's log is a Raft
// group (Dragonboat) over the nodes of a cluster.
//
//	node, err := replicate.Start(replicate.Config{
//		NodeID:      1,
//		RaftAddress: "a.example:7000",
//		Members:     map[uint64]string{1: "a.example:7000", 2: "b.example:7000", 3: "c.example:7000"},
//		Dir:         "data",
//		Secret:      os.Getenv("BOURSE_SECRET"),
//	})
//	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: node})
//
// # What it promises
//
//   - A command whose Done came without an error is on the disks of a majority of the members, synced. It is not lost
//     while a majority of the disks lives.
//   - All replicas apply the same commands in the same order, and give them the same Index, Ref and Answer.
//   - A command is applied once, even if this package had to send it several times. Commands of one goroutine at one
//     node are applied in the order of the calls.
//   - ErrNotLeader and ErrClosed mean that the command is not in the log and never will be. ErrUnknownOutcome comes
//     only if this node was closed without a majority, crashed, or fell so far behind that it was sent a snapshot, while
//     the command was on its way.
//   - Every node accepts proposals for every shard. What is lost when a leader dies is sent again. Without a majority
//     proposals wait, and so does Propose once 4 MiB do.
//   - A node leads a shard after it has applied all that earlier leaders committed. One that was deposed stops as soon
//     as it applies its successor's first entry or hears of it, whichever is first. Until then two nodes may act as
//     leaders, so nothing may depend on there being one only.
//   - That is so from Node.Share on, which the broker calls. Before that, in a cluster that is being upgraded, only the
//     leader of a shard accepts proposals, and all others say ErrNotLeader.
//   - Every proposal is as durable as a durable one.
//   - From Node.Share on leaders spread over the nodes, by number and by load, unless Config.KeepLeaders is set. A node
//     that closes hands its shards over first.
//
// # Limits
//
//   - The set of members is fixed, although their addresses may change. Every member holds a replica of every shard.
//   - A node accepts frames of up to 128 MiB, 128 connections before their handshake, and 512 after it.
//
// # The log store
//
// All shards of a node share one write-ahead log, and commands that are still referred to stay there. A node whose
// directory is empty, corrupt or an old copy does not vote. It rejoins by itself and gets all data from the others,
// unless Config.NoRejoin is set.
//
// A directory of an earlier release keeps the store of the Raft library, a Pebble of 2022, until Replace. Such a node
// holds the commands in memory. After damage to its newest file it goes on without what was behind, and votes as if it
// had not.
//
// # Crash-only
//
// The Raft library ends the process when it cannot write or fsync its log, and when it finds its own files inconsistent.
// A node that went on after a failed fsync would confirm what it may not have. A node also ends its process once if it
// learns at run time that its data is corrupt or an old copy. So run nodes under a supervisor. Restarting is safe.
package replicate
