package offline

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"
	sm "github.com/lni/dragonboat/v4/statemachine"

	"github.com/boursemq/bourse/internal/direct"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/wire"
	"github.com/boursemq/bourse/replicate/internal/bodystore"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/fsm"
	"github.com/boursemq/bourse/replicate/internal/snapshotfile"
)

const metadataGroup = 1

// groupCopy is the replica of a group in a stopped directory, replayed to the end of its log. That includes the entries which the node did
// not know to be committed: the leader may have confirmed them.
type groupCopy struct {
	dir     *stoppedDir
	id      raftio.NodeInfo
	state   replayed
	replica *fsm.Replica
	failure error // why a body could not be kept

	term, index uint64 // of the last entry that was replayed
	commit      uint64 // up to here every replica has the same entries
	complete    bool   // no corruption has ended the replay

	voters       map[uint64]string // by replica id
	membersIndex uint64            // of the last change of the members
}

// replayed is a logapi.Machine that only keeps its state.
type replayed struct {
	direct.Replica // nil, since a replay calls only the methods below

	m   *machine.Machine
	out []machine.Effect
}

// Apply implements logapi.Machine.
func (r *replayed) Apply(bodies logapi.Bodies, entries []logapi.Entry) {
	for i := range entries {
		e := &entries[i]
		var res machine.Applied
		res, r.out = r.m.Apply(e.Ref, e.Cmd, r.out[:0])
		e.Answer = res.Answer
		if res.Kept > 0 {
			bodies.Keep(e.Ref, res.Kept)
		}
		for j := range r.out {
			if r.out[j].Kind == machine.EffectFree {
				bodies.Free(r.out[j].Ref)
			}
		}
	}
}

// Restore implements logapi.Machine.
func (r *replayed) Restore(bodies logapi.Bodies, from io.Reader) error {
	input, err := wire.ReaderOf(from)
	if err == nil {
		r.m, err = machine.ReadMachine(input, func(ref logapi.Ref) { bodies.Keep(ref, 1) })
	}
	return err
}

// Shards implements direct.Replica.
func (*replayed) Shards() []uint64 { return nil }

// Needs implements direct.Replica.
func (*replayed) Needs() []logapi.Need { return nil }

// Lead implements logapi.Machine.
func (*replayed) Lead(bool) {}

// Snapshot implements logapi.Machine.
func (r *replayed) Snapshot() (io.WriterTo, error) { return r.m.View(), nil }

// replay returns the copy of a group as far as it is intact, or nil if nothing is. Corruption is recorded in d, and is not an error. first
// returns the machine with which the log begins.
func (d *stoppedDir) replay(ctx context.Context, id raftio.NodeInfo, first func() *machine.Machine) (*groupCopy, error) {
	note := func(err error) error {
		if err != nil {
			err = d.note(fmt.Errorf("group %d: %w", id.ShardID, err))
		}
		return cmp.Or(ctx.Err(), err)
	}
	snapshot, err := d.logs.GetSnapshot(id.ShardID, id.ReplicaID)
	if err != nil {
		return nil, note(err)
	}
	stored, err := d.logs.ReadRaftState(id.ShardID, id.ReplicaID, snapshot.Index)
	if err != nil && !errors.Is(err, raftio.ErrNoSavedLog) {
		return nil, note(err)
	}
	c := d.newCopy(id, first())
	if snapshot.Index > 0 {
		if err := c.restore(ctx, snapshot); err != nil {
			c.release()
			if err := note(err); err != nil {
				return nil, err
			}
			c = d.newCopy(id, first()) // a short log still has all its entries
			if _, err := c.entry(1); err != nil {
				return nil, ctx.Err()
			}
		}
	}
	c.commit = max(stored.State.Commit, snapshot.Index)
	for end := max(stored.FirstIndex+stored.EntryCount, snapshot.Index+1); c.index+1 < end; {
		e, err := c.entry(c.index + 1)
		err = cmp.Or(ctx.Err(), err)
		if err != nil {
			return c, note(err)
		}
		if err := c.apply(e); err != nil {
			return nil, err
		}
	}
	c.complete = true
	return c, nil
}

func (d *stoppedDir) newCopy(id raftio.NodeInfo, m *machine.Machine) *groupCopy {
	c := &groupCopy{dir: d, id: id, state: replayed{m: m}, voters: map[uint64]string{}}
	c.replica = fsm.New(id.ShardID, &c.state, nil, fsm.Env{})
	if d.store != nil {
		env := bodystore.Env{Log: d.store, Cache: &d.cache, Fail: func(err error) { c.failure = err }}
		c.replica.SetBodies(bodystore.NewInLog(env, id))
	}
	return c
}

// release frees the memory of a copy that is not used.
func (c *groupCopy) release() {
	c.replica.Bodies().Close()
	c.replica = nil
	c.state = replayed{}
}

func (c *groupCopy) restore(ctx context.Context, s pb.Snapshot) error {
	from, err := snapshotfile.Open(s.Filepath)
	if err != nil {
		return err
	}
	defer func() { _ = from.Close() }()
	var files []sm.SnapshotFile
	for _, f := range s.Files {
		files = append(files, sm.SnapshotFile{FileID: f.FileId, Filepath: f.Filepath, Metadata: f.Metadata})
	}
	if err := c.replica.RecoverFromSnapshot(from, files, ctx.Done()); err != nil {
		return cmp.Or(from.Err(), err)
	}
	c.term = s.Term
	c.index = s.Index
	c.membersIndex = s.Membership.ConfigChangeId
	maps.Copy(c.voters, s.Membership.Addresses)
	return nil
}

func (c *groupCopy) entry(index uint64) (pb.Entry, error) {
	found, _, err := c.dir.logs.IterateEntries(nil, 0, c.id.ShardID, c.id.ReplicaID, index, index+1, math.MaxUint64)
	if err != nil {
		return pb.Entry{}, err
	}
	if len(found) == 0 {
		return pb.Entry{}, fmt.Errorf("entry %d is missing", index)
	}
	return found[0], nil
}

// apply does with an entry what Dragonboat does.
func (c *groupCopy) apply(e pb.Entry) (err error) {
	defer func() {
		if p := recover(); p != nil { // the checksum was right, so the entry is from a newer release
			err = fmt.Errorf("%w: entry %d of group %d: %v", datadir.ErrNewerRelease, e.Index, c.id.ShardID, p)
		}
	}()
	c.term = e.Term
	c.index = e.Index
	switch {
	case e.Type == pb.ConfigChangeEntry:
		var change pb.ConfigChange
		pb.MustUnmarshal(&change, e.Cmd)
		c.changeMembers(change)
	case len(e.Cmd) > 0:
		if e.Type == pb.EncodedEntry {
			e.Cmd = e.Cmd[1:] // the first byte says that it is not compressed
		}
		_, err = c.replica.Update([]sm.Entry{{Index: e.Index, Cmd: e.Cmd}})
	}
	return cmp.Or(err, datadir.StoreError(c.failure))
}

// changeMembers follows the voters. Like Dragonboat it ignores a change that was made for other members than the present ones.
func (c *groupCopy) changeMembers(change pb.ConfigChange) {
	_, votes := c.voters[change.ReplicaID]
	switch {
	case !change.Initialize && change.ConfigChangeId != c.membersIndex:
		return
	case change.Type == pb.RemoveNode && !(votes && len(c.voters) == 1):
		delete(c.voters, change.ReplicaID)
	case votes:
		return
	case change.Type == pb.AddNode:
		c.voters[change.ReplicaID] = change.Address
	}
	c.membersIndex = c.index
}

// ahead reports whether c is more complete than other by Raft's rule. If so, c has every committed entry that other has.
func (c *groupCopy) ahead(other *groupCopy) bool {
	return cmp.Or(cmp.Compare(c.term, other.term), cmp.Compare(c.index, other.index)) > 0
}

// lastActive returns the time of the last command, by the cluster's clock.
func (c *groupCopy) lastActive() time.Time {
	if m := c.state.m; m.Now != 0 {
		return time.Unix(0, int64(m.Now+m.Offset))
	}
	return time.Time{}
}
