package raftlog

import (
	"errors"
	"iter"
	"time"

	"github.com/lni/dragonboat/v4/raftio"

	"github.com/boursemq/bourse/replicate/internal/shortage"
	"github.com/boursemq/bourse/storage"
)

// Frees implements storage.Freer. Raft cannot cope with a refused record, so every record may use the last prepared segment. Package
// diskspace keeps out the entries for which there is no room.
func (*record) Frees() bool { return true }

// checkpointWait is how long a record that finds the disk full gives a checkpoint to free space, before it takes from the ballast.
const checkpointWait = time.Second

// append appends a record. Dragonboat cannot cope with an error, so a record waits until the log has a segment for it. The caller holds
// order.
func (s *Store) append(r *record, sync bool) error {
	err := s.log.Append(r.groupID, sync, r)
	if s.opts.MakeRoom == nil || !errors.Is(err, storage.ErrDiskFull) {
		return err
	}
	began := time.Now()
	return s.opts.Shortages.Outlast(func() error {
		s.log.Reclaim()
		if time.Since(began) > checkpointWait && !shortage.OfDescriptors(err) {
			s.opts.MakeRoom()
		}
		err = s.log.Append(r.groupID, sync, r)
		return err
	})
}

// Space returns how much the log can still write.
func (s *Store) Space() storage.Space { return s.log.Space() }

// Reclaim makes the log give back all the space that it can. It returns at once.
func (s *Store) Reclaim() { s.log.Reclaim() }

// Backward yields the index and the size of the entries of a replica, from last down to the first one.
func (s *Store) Backward(id raftio.NodeInfo, last uint64) iter.Seq2[uint64, uint32] {
	return func(yield func(uint64, uint32) bool) {
		g := s.group(id.ShardID, id.ReplicaID)
		for end := min(last+1, g.end()); end > g.first; end-- {
			if !yield(end-1, g.entries[end-1-g.first].size) {
				return
			}
		}
	}
}
