package offline

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logapi"
	"github.com/boursemq/bourse/internal/machine"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/offline/export"
	"github.com/boursemq/bourse/internal/topology"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/layout"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
)

// dirSet holds the stopped directories of one cluster, locked, with the best copy of each group in memory.
type dirSet struct {
	Report
	dirs   []*stoppedDir
	groups []*survivingGroup // the metadata group first
}

// survivingGroup is the most complete copy of a group.
type survivingGroup struct {
	*groupCopy
	fallbacks []*groupCopy // the other copies, if this one may have corrupt bodies
}

// read appends the command at ref to dst, from any copy in which it is intact.
func (g *survivingGroup) read(ref logapi.Ref, dst []byte) ([]byte, error) {
	out, err := g.replica.Bodies().Read(ref, dst)
	index, _ := raftentry.SplitRef(ref)
	for _, c := range g.fallbacks {
		if isCorruption(err) && index <= c.commit { // beyond its commit index a copy may have a different entry
			if out, err := c.replica.Bodies().Read(ref, dst); err == nil {
				return out, nil
			}
		}
	}
	return out, err
}

func (s *dirSet) close() {
	for _, d := range s.dirs {
		d.close()
	}
}

// gather reads the directories and fills in the Report. After an error the Report has what was found so far. The caller closes s in any
// case.
func (s *dirSet) gather(ctx context.Context, paths []string) error {
	defer func() {
		for _, d := range s.dirs {
			s.Directories = append(s.Directories, d.DirReport)
		}
	}()
	if len(paths) == 0 {
		return &bourse.InvalidError{Field: "dirs", Reason: "is empty"}
	}
	for _, path := range paths {
		real, err := datadir.RealPath(path)
		if err != nil {
			return inStoppedDir(path, err)
		}
		if slices.ContainsFunc(s.dirs, func(d *stoppedDir) bool { return datadir.SameFile(d.real, real) }) {
			continue
		}
		d := &stoppedDir{DirReport: DirReport{Path: path}, real: real}
		s.dirs = append(s.dirs, d)
		if err := d.open(ctx); err != nil {
			return inStoppedDir(path, err)
		}
	}
	if err := s.compareClusters(); err != nil {
		return err
	}
	s.markOutdated()
	if err := s.chooseAll(ctx); err != nil {
		return err
	}
	if err := s.count(ctx); err != nil {
		return err
	}
	s.assess()
	return nil
}

// inStoppedDir names the directory in an error, and makes it one of package bourse.
func inStoppedDir(path string, err error) error {
	is := func(kind error) bool { return errors.Is(err, kind) }
	if !slices.ContainsFunc([]error{bourse.ErrDirInUse, bourse.ErrForeignDir, context.Canceled, context.DeadlineExceeded}, is) {
		err = datadir.StoreError(err)
	}
	if is(bourse.ErrDirInUse) {
		return fmt.Errorf("%s: %w; stop the node first", path, err)
	}
	return fmt.Errorf("%s: %w", path, err)
}

// usable yields the directories that have not been passed over.
func (s *dirSet) usable(yield func(*stoppedDir) bool) {
	for _, d := range s.dirs {
		if d.Unusable == nil && !yield(d) {
			return
		}
	}
}

// compareClusters refuses directories that do not share one history. Terms and indexes of different histories cannot be compared.
func (s *dirSet) compareClusters() error {
	for a := range s.usable {
		for b := range s.usable {
			why := ""
			switch identified := a.Cluster != 0 && b.Cluster != 0; {
			case a == b:
			case identified && a.Cluster != b.Cluster:
				why = fmt.Sprintf("are of different clusters, %016x and %016x", a.Cluster, b.Cluster)
			case a.deployment != 0 && b.deployment != 0 && a.deployment != b.deployment:
				why = "are of clusters with different names"
			case !identified && a.founders != nil && b.founders != nil && !maps.EqualFunc(a.founders, b.founders, strings.EqualFold):
				why = fmt.Sprintf("are of different clusters, which began with the members %v and %v", a.founders, b.founders)
			case a.diverged() != b.diverged():
				why = "have conflicting histories, since a majority of restored nodes has continued without one of them"
			}
			if why != "" {
				return fmt.Errorf("%w: %s and %s %s; give only the directories whose data you want",
					bourse.ErrForeignDir, a.Path, b.Path, why)
			}
		}
	}
	for a := range s.usable {
		for b := range s.usable {
			if a.Cluster == 0 && b.Cluster != 0 && !b.record.Upgraded { // all nodes of b's cluster have stored its id
				a.Unusable = fmt.Errorf("its %s does not show that it is of the same cluster as %s; it can be used alone",
					datadir.IdentityFile, b.Path)
			}
		}
	}
	return nil
}

func (d *stoppedDir) diverged() bool { return d.record != nil && d.record.Phase == identity.Diverged }

// markOutdated marks the directories that are old copies, by the same rules as running members. Such a copy may lack entries that its node
// has acknowledged, so it does not count as a voter.
func (s *dirSet) markOutdated() {
	for _, d := range s.dirs {
		if d.record == nil {
			continue
		}
		d.Outdated = d.diverged() || d.record.Phase == identity.Lost
		for _, witness := range s.dirs {
			if witness.record == nil || witness.Cluster != d.Cluster {
				continue
			}
			known := witness.record.Peers[d.Node]
			d.Outdated = d.Outdated || known.Generation > d.record.Generation
			for node, told := range known.Marks.Told {
				d.Outdated = d.Outdated || known.Dir == d.record.Dir && d.record.Marks.Told[node] < told
			}
		}
	}
}

// chooseAll finds the best copy of each group. The metadata group comes first, since it says how the logs of the others begin.
func (s *dirSet) chooseAll(ctx context.Context) error {
	found, err := s.choose(ctx, metadataGroup, nil)
	if err != nil {
		return err
	}
	if !found {
		return s.noMetadataError()
	}
	metadata := s.groups[0].state.m
	groupIDs := export.Groups(metadata)
	for d := range s.usable {
		for _, id := range d.replicas { // groups that are newer than the metadata; deleted queues have left their logs too
			if id.ShardID != metadataGroup && !metadata.Topology.Deleted(model.QueueID(id.ShardID-1)) { // see topology.OwnLog
				groupIDs = append(groupIDs, id.ShardID)
			}
		}
	}
	slices.Sort(groupIDs)
	for _, groupID := range slices.Compact(groupIDs) {
		if _, err := s.choose(ctx, groupID, metadata); err != nil {
			return err
		}
	}
	return nil
}

// noMetadataError returns the error for directories without a copy of the metadata group.
func (s *dirSet) noMetadataError() error {
	kind, why := bourse.ErrForeignDir, []string(nil)
	for _, d := range s.dirs {
		cause := cmp.Or(d.Unusable, errors.New("it has no data"))
		if len(d.Corruption) > 0 {
			kind = datadir.ErrCorrupt
			cause = d.Corruption[0]
		}
		why = append(why, fmt.Sprintf("%s: %v", d.Path, cause))
	}
	return fmt.Errorf("%w: no directory has a readable copy of the declarations (%s); use another node's directory, or a backup",
		kind, strings.Join(why, "; "))
}

// choose replays all copies of a group and keeps the most complete one. It reports whether there is one.
func (s *dirSet) choose(ctx context.Context, groupID uint64, metadata *machine.Machine) (bool, error) {
	first := func() *machine.Machine {
		return cmp.Or(export.NewMachine(groupID, metadata), machine.NewGroupMachine())
	}
	var best *groupCopy
	var all []*groupCopy
	anyCorrupt := slices.ContainsFunc(s.dirs, func(d *stoppedDir) bool { return d.corruptLog })
	for d := range s.usable {
		for _, id := range d.replicas {
			if id.ShardID != groupID {
				continue
			}
			c, err := d.replay(ctx, id, first)
			if err != nil {
				return false, inStoppedDir(d.Path, err)
			}
			if c == nil {
				continue
			}
			all = append(all, c)
			d.Groups++
			if c.lastActive().After(d.LastActive) {
				d.LastActive = c.lastActive()
			}
			if best == nil || c.ahead(best) {
				best, c = c, best
			}
			if c != nil && !anyCorrupt {
				c.release()
			}
		}
	}
	if best == nil || best.index == 0 {
		s.Groups = append(s.Groups, GroupReport{Shard: groupID})
		return false, nil
	}
	g, present, commit := &survivingGroup{groupCopy: best}, map[uint64]bool{}, uint64(0)
	for _, c := range all {
		if _, votes := best.voters[c.id.ReplicaID]; votes && c.complete && !c.dir.Outdated && s.inLayout(c) {
			present[c.id.ReplicaID] = true
		}
		// A replica from before a revival may have committed other entries.
		related := raftentry.IncarnationOf(c.term) == raftentry.IncarnationOf(best.term)
		if related {
			commit = max(commit, c.commit)
		}
		if c != best && best.dir.corruptLog && related {
			g.fallbacks = append(g.fallbacks, c)
		} else if c != best && c.replica != nil {
			c.release()
		}
	}
	s.Groups = append(s.Groups, GroupReport{
		Shard: groupID, From: best.dir.Path, Term: best.term, Index: best.index, Uncommitted: int(best.index - min(commit, best.index)),
		Voters: len(best.voters), Present: len(present), LastActive: best.lastActive(),
	})
	s.groups = append(s.groups, g)
	return true, nil
}

// inLayout reports whether the layout lists the replica of a copy, or there is no layout. The check is needed because replicas that have
// moved away may still name each other as voters.
func (s *dirSet) inLayout(c *groupCopy) bool {
	if len(s.groups) == 0 {
		return true
	}
	metadata := s.groups[0].replica
	metadata.Lock()
	g := metadata.LayoutLocked().Group(c.id.ShardID)
	metadata.Unlock()
	return g == nil || slices.ContainsFunc(g.Occupied(), func(slot layout.Slot) bool { return slot.Is(c.id.ReplicaID) })
}

// count lists the queues in the Report, and removes the messages that are corrupt in every copy.
func (s *dirSet) count(ctx context.Context) error {
	declared := s.groups[0].state.m.Topology
	held := map[model.QueueID]bool{}
	for _, g := range s.groups[1:] {
		corrupt, err := g.dropCorrupt(ctx)
		if err != nil {
			return inStoppedDir(g.dir.Path, err)
		}
		for _, q := range g.state.m.Order {
			held[q.Def.ID] = true
			if declared.Deleted(q.Def.ID) {
				continue
			}
			_, known := declared.QueueByID(q.Def.ID)
			stats := q.Stats()
			s.Queues = append(s.Queues, QueueReport{
				Name: q.Def.Name, Shard: g.id.ShardID, Messages: q.Size(), Unacked: stats.Unacked, Bytes: stats.Bytes,
				Corrupt: corrupt[q.Def.Name], Undeclared: !known,
			})
		}
	}
	for def := range declared.Queues {
		if !held[def.ID] && !declared.IsLocal(def.ID) {
			groupID := cmp.Or(declared.Group(def.ID), topology.OwnLog(def.ID))
			s.Queues = append(s.Queues, QueueReport{Name: def.Name, Shard: groupID, Missing: true})
		}
	}
	slices.SortStableFunc(s.Queues, func(a, b QueueReport) int { return cmp.Compare(a.Name, b.Name) })
	return nil
}

// dropCorrupt removes the messages that no copy can read, and returns their number for each queue.
func (g *survivingGroup) dropCorrupt(ctx context.Context) (corrupt map[string]int, failed error) {
	if !g.dir.corruptLog {
		return nil, nil
	}
	corrupt = map[string]int{}
	var cmd []byte
	(&machine.Salvager{M: g.state.m}).Discard(func(m *model.Item) (err error) {
		failed = cmp.Or(failed, ctx.Err())
		if failed != nil {
			return nil
		}
		cmd, err = g.read(m.Entry.Ref, cmd[:0])
		if !isCorruption(err) {
			failed = err
			err = nil
		}
		return err
	}, func(queue string, _ *model.Item) { corrupt[queue]++ }, func(logapi.Ref) {})
	return corrupt, failed
}
