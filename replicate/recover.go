package replicate

import (
	"context"
	"fmt"
)

// Check verifies the directory of a stopped node: the checksums of its log and snapshots, and that every Raft group replays. It changes
// nothing, uses no network, and works under any host name and path. No node can start in the directory meanwhile.
//
// If anything is corrupt, the error matches ErrDamaged, and the Recovery has all findings and what is intact. For the other errors and for
// the memory that it needs, see PlanRecovery.
func Check(ctx context.Context, dir string) (Recovery, error) {
	var s survey
	defer s.close()
	err := s.gather(ctx, []string{dir})
	if err == nil && s.Corrupt() {
		err = fmt.Errorf("%s: %w: %w", dir, ErrDamaged, s.Directories[0].Corruption[0])
	}
	if err != nil {
		err = fmt.Errorf("replicate: check: %w", err)
	}
	return s.Recovery, err
}

// PlanRecovery reads the directories of stopped nodes of one cluster as Check does, and says what survives in them and what may be lost.
// It changes nothing. Corrupt and empty directories are reported and passed over; corruption that affects one Raft group costs only that
// directory's copy of the group, from there on.
//
// It holds the state of the queues in memory, but no message bodies, except for directories of release d38068a. The bodies of a snapshot
// that a node had just received are copied to os.TempDir.
//
// The error matches ErrDirInUse if a node runs in a directory; ErrForeignDir if a directory is not a node's, if the directories are of
// different clusters or of a newer release, or if all are empty; ErrDamaged if none has a readable copy of the declarations; and otherwise
// ErrStorage or the error of ctx. The Recovery then has the directories that were read so far.
func PlanRecovery(ctx context.Context, dirs ...string) (Recovery, error) {
	var s survey
	defer s.close()
	err := s.gather(ctx, dirs)
	if err != nil {
		err = fmt.Errorf("replicate: plan a recovery: %w", err)
	}
	return s.Recovery, err
}
