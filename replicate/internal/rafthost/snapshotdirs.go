package rafthost

import (
	"fmt"
	"slices"

	"github.com/lni/vfs"

	"github.com/boursemq/bourse/replicate/internal/clustermap"
)

// snapshotDirFormat is how Dragonboat names the directory for the snapshots of a replica, from its group and its id.
const snapshotDirFormat = "snapshot-%d-%d"

// stableSnapshotDirs lets a replica keep the directory of its snapshots when a demotion changes its id. The change is then one record in
// the log, and no crash can separate the log from its snapshot.
type stableSnapshotDirs struct {
	vfs.FS
	cluster *clustermap.Map
}

// PathJoin implements vfs.FS. Dragonboat passes the name of such a directory as the last element.
func (f stableSnapshotDirs) PathJoin(elem ...string) string {
	var groupID, replica uint64
	if last := len(elem) - 1; last > 0 {
		if _, err := fmt.Sscanf(elem[last], snapshotDirFormat, &groupID, &replica); err == nil && f.cluster.IsFromDemotion(replica) {
			elem = append(slices.Clone(elem[:last]), fmt.Sprintf(snapshotDirFormat, groupID, f.cluster.MemberReplicaID(groupID)))
		}
	}
	return f.FS.PathJoin(elem...)
}
