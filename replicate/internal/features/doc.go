// Package features negotiates which features a cluster may use during a rolling upgrade.
//
// Each hello lists the features of its node, which are those of the linked broker. Those before engine.FeatureSafeDefaults are the
// baseline: every node requires them from its start, whatever its directory says. Any later feature starts in three steps:
//
//  1. The leader of the metadata group sees that all members are up and have it. It now requires the feature: it exchanges no Raft messages
//     with a member that lacks it. It stores that, and then says so in its hellos.
//  2. Each member that hears of it requires, stores and announces the feature too.
//  3. When all members that the leader reaches have done so, its broker logs the command that starts the feature.
//
// So a node refuses a rolled-back member before its own log holds such a command, whether it has applied the command or not, and also after
// a restart. A member that was down learns of the requirement from its first hello, before any Raft message.
//
// A member with Config.HoldFeatures says so in its hellos, and the leader then does not take step 1. The member still takes step 2, so a
// hold that comes too late changes nothing, and an empty node with a hold can join a cluster that has all features.
//
// Negotiator.Run is the only goroutine. The lock of a Negotiator is a leaf.
package features
