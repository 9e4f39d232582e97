package compaction

// A running replica has its state in memory, and needs its snapshot only to restart or to send it. So a corrupt snapshot is replaced by a
// new one, and the node keeps its data and its vote. Found at the next start instead, it would make the node rejoin.

// ReplaceSnapshot makes a group take a new snapshot, since the present one is corrupt or unreadable. It does not wait. The disk counts as
// sick for a while, so the node reports a problem and other nodes take over its groups.
func (c *Compactor) ReplaceSnapshot(groupID uint64, cause error) {
	for _, g := range c.env.Groups() {
		if g.groupID != groupID {
			continue
		}
		c.env.Disk.ReadFailed(cause)
		if first := g.replica.MarkSnapshotCorrupt(); first {
			c.env.Logger.Error("a snapshot of this node is corrupt, and is replaced by a new one", "shard", groupID, "err", cause)
		}
		g.log.Poke()
	}
}

// ScrubSnapshots verifies the files of all snapshots, and replaces the corrupt ones. After each MiB it calls pause, and returns if that
// is false. Dragonboat must have started.
func (c *Compactor) ScrubSnapshots(pause func() bool) {
	store := c.env.Host.LogStore()
	for _, g := range c.env.Groups() {
		bodies, inLog := g.replica.BodiesInLog()
		if !inLog {
			continue
		}
		id := bodies.ReplicaInfo()
		index := store.SnapshotIndex(id)
		err := store.ScrubSnapshot(id, pause)
		if c.env.Stopper.Stopped() {
			return
		}
		if err != nil && store.SnapshotIndex(id) == index { // otherwise Dragonboat may have deleted the files
			c.ReplaceSnapshot(g.groupID, err)
		}
	}
}
