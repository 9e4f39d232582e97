package replicate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/lni/dragonboat/v4/config"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/raftlog"
	"github.com/boursemq/bourse/storage"
)

// entry is how a node gets into its cluster: at once with good data, or by forming the cluster, or by rejoining it. Start uses it, then
// watchRoster, then Close.
type entry struct {
	host   config.NodeHostConfig // fixed, as are all above lock
	log    raftlog.Options
	hosted chan struct{} // closed when the Raft host runs

	// Tests change these.
	exit func(error)
	free func(dir string) (int64, error)

	lock    io.Closer // on the directory, until the library takes it
	blank   contents  // the open log, while the directory has no data
	corrupt error     // why the data is Lost, if Start has found it corrupt
	exited  bool
}

// rosterTick is how often the counters of a directory advance. A copy of a running node is known to be old after two ticks.
const rosterTick = 500 * time.Millisecond

// probeLimit is how long Start waits for members that neither answer nor refuse.
const probeLimit = time.Second

// formWait returns how long a majority of empty nodes waits for the other members.
func (c Config) formWait() time.Duration { return 10 * c.election() }

func (e *entry) prepare(cfg Config, host config.NodeHostConfig, log raftlog.Options) {
	e.host = host
	e.log = log
	e.hosted = make(chan struct{})
	e.exit = func(err error) { end(err) }
	if cfg.seams.Exit != nil {
		e.exit = cfg.seams.Exit
	}
	disk, _ := storage.OS.(interface{ Free(string) (int64, error) }) // it is one
	e.free = disk.Free
}

func (e *entry) unlock() {
	if e.lock != nil {
		_ = e.lock.Close()
		e.lock = nil
	}
}

// enter starts the Raft host if the data may vote, as far as can be told now. corrupt says why it may not. The caller closes c.
func (n *Node) enter(c *contents, corrupt error) (err error) {
	if n.entry.host.Expert.TransportFactory == nil { // a test's stand-in for an earlier release
		if corrupt == nil && !c.used {
			err = storeError(c.assign(owner{node: n.cfg.NodeID}))
		}
		err = cmp.Or(corrupt, err)
		if err != nil {
			return err
		}
		return n.startHost(c.take())
	}
	t, fresh := n.transport, !exists(n.cfg.Dir, identityFile)
	record, err := n.identify(c, corrupt)
	if err != nil {
		return err
	}
	t.beginRoster(record)
	if record.Blank() && n.cfg.joins() {
		t.seeking.set(&membership.Seeker{
			Node: record.Node, Address: n.cfg.RaftAddress, Expect: n.cfg.Expect, Promise: t.seeking.promised,
			Replicas: n.cfg.formingReplicas(), Zone: n.cfg.Zone,
		})
	}
	if err := t.open(); err != nil {
		return started(err)
	}
	if record.Blank() {
		n.entry.blank = c.take()
	}
	good := record.Phase == identity.Member && n.probe()
	if err := n.checkRemoved(); err != nil || !good {
		return err
	}
	if err := n.checkAlone(); err != nil {
		return err
	}
	err = n.startHost(c.take())
	if fresh && errors.Is(err, bourse.ErrForeignDir) {
		t.roster.file.close()
		_ = os.Remove(filepath.Join(n.cfg.Dir, identityFile)) // the library knows more about a directory of an earlier release
	}
	return err
}

// mendsDamage reports whether a node with corrupt data rejoins, rather than failing to start.
func (n *Node) mendsDamage() bool { return !n.cfg.NoRejoin && !n.keepsDamage() }

// identify locks the directory and returns its record, which it creates if there is none. corrupt is the error of openContents.
func (n *Node) identify(c *contents, corrupt error) (_ identity.Record, err error) {
	dir, file := n.cfg.Dir, &n.transport.roster.file
	if err := checkLinks(dir); err != nil {
		return identity.Record{}, storeError(err)
	}
	n.entry.lock, err = lockLibrary(filepath.Join(dir, libraryLock))
	if err != nil {
		return identity.Record{}, started(err)
	}
	file.dir = dir
	r, found, err := file.read()
	err = storeError(err)
	switch {
	case errors.Is(err, ErrDamaged):
		corrupt = cmp.Or(corrupt, err)
		found = false
	case err != nil:
		return r, err
	case found && r.Node != n.cfg.NodeID && r.Blank() && !c.used:
		found = false // the NodeID was corrected before the directory got any data
	case found && r.Node != n.cfg.NodeID:
		return r, fmt.Errorf("%w: it belongs to node %d", bourse.ErrForeignDir, r.Node)
	case found && r.Blank() && (exists(dir, libraryFile) || hasLibraryStore(dir)):
		found = false // an earlier release has run here since
	case found && r.Phase == identity.Member && !c.used:
		corrupt = cmp.Or(corrupt, missingLog(dir))
	case !found && c.used:
		corrupt = cmp.Or(corrupt, n.lostIdentity())
	}
	if !found {
		r = identity.First(n.cfg.NodeID, c.used, len(n.members()) == 1 && !n.cfg.joins(), newStreamID)
		if table := n.transport.table(); table != nil && c.used {
			r.Cluster = table.Cluster
			r.Upgraded = false
		}
	}
	if corrupt != nil {
		if !n.mendsDamage() {
			return r, corrupt
		}
		n.entry.corrupt = corrupt
		if !found {
			r.Upgraded = false // it is not known which cluster the data was from
		}
		r.Recovering = false
		if r.Phase == identity.Diverged {
			return r, nil // without a pardon, since the cluster cannot go on from corrupt data
		}
		// not stored: KeepDamaged can still use the data
		r.Phase = identity.Lost
		r.Cause = identity.Corrupt

		if exists(dir, restoredFile) { // renew removes it
			r = r.Pardoned()
		}
		return r, nil
	}
	pardon := exists(dir, restoredFile)
	if pardon && len(n.members()) > 1 {
		r = r.Pardoned()
		n.cfg.Logger.Warn("restored copies are accepted; elections need the votes of all members until this node has caught up")
	}
	if r.Phase == identity.Member && !c.used {
		err = c.assign(owner{node: r.Node})
	}
	if err == nil && (!found || pardon) {
		err = file.write(r)
	}
	if err == nil && pardon {
		err = cmp.Or(os.Remove(filepath.Join(dir, restoredFile)), syncDir(dir))
	}
	return r, storeError(err)
}

// probe asks the other members about this node's data. It reports whether the data may be opened: a node that learns only later that it is
// an old copy has to restart.
func (n *Node) probe() bool {
	t, limit := n.transport, time.NewTimer(probeLimit)
	defer limit.Stop()
	for probed := false; !probed; {
		changed := t.peers.changed()
		t.consult(func(rules *identity.Node) { probed = rules.Probed() })
		if probed || t.removed() {
			break
		}
		select {
		case <-changed:
		case <-limit.C:
			t.consult(func(rules *identity.Node) { rules.Facts.Probed = true })
		}
	}
	excluded := false
	t.consult(func(rules *identity.Node) { excluded = rules.Excluded() })
	return !excluded
}

// rosterWatch is the state of watchRoster.
type rosterWatch struct {
	n           *Node
	application application
	began       time.Time
	state       identity.State
	phase       identity.Phase
	since       time.Time // when state or phase last changed
	failed      error     // why the record cannot be stored, or the node cannot rejoin; nil: no such thing has happened since
	raised      map[problemKey]bool
	files       dirWatch
}

// watchRoster stores what the rules decide, forms or rejoins the cluster, and reports what is in the way, until Close.
func (n *Node) watchRoster() {
	t := n.transport
	if t.roster.wake == nil {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	n.spreading.Go(func() { <-n.stop; cancel() }) // Close waits for it
	w := rosterWatch{n: n, application: application{t: t}, began: time.Now(), since: time.Now()}
	if seeker, _ := t.seeking.state(); seeker != nil {
		w.seek(ctx)
	}
	ticks := time.NewTicker(rosterTick)
	defer ticks.Stop()
	for tick := false; ; {
		changed := t.peers.changed()
		w.step(ctx, tick)
		select {
		case <-ticks.C:
			tick = true
			continue
		case <-changed:
		case <-t.roster.wake:
		case <-n.stop:
			return
		}
		tick = false
	}
}

func (w *rosterWatch) step(ctx context.Context, tick bool) {
	n, t := w.n, w.n.transport
	if seeker, _ := t.seeking.state(); seeker != nil || t.removed() {
		return
	}
	if err := w.files.checkIfDue(n, tick); err != nil {
		w.leave(err)
		return
	}
	if tick || w.failed == nil {
		w.store(tick)
	}
	record, status := t.standing()
	if status.State != w.state || record.Phase != w.phase {
		w.state = status.State
		w.phase = record.Phase
		w.since = time.Now()
		w.announce(record, status)
	}
	if record.Phase == identity.Member && status.State == identity.Voting && !n.running() && !n.entry.exited {
		w.host()
	}
	if tick && status.State == identity.Voting {
		w.makeRoom()
	}
	blocked := ""
	if status.State == identity.Rejoinable {
		blocked = w.hindrance(record)
	}
	w.report(record, status, blocked)
	switch {
	case blocked != "":
	case !n.running():
		w.rejoin(ctx, status, record.Blank())
	case w.application.ripe(status):
		w.leave(fmt.Errorf("replicate: %s. The process ends once, since its broker has loaded that data. Start it again: "+
			"the node then rejoins by itself", w.loss(record)))
	}
}

// store stores records until none is due.
func (w *rosterWatch) store(tick bool) {
	n, now := w.n, time.Now()
	serving := slices.ContainsFunc(n.openLogs(), func(l *shardLog) bool {
		_, _, known, err := n.leaderOf(l.shard)
		return known && err == nil
	})
	recovered := n.transport.roster.voting.Load() != nil && n.ownProgress(now).CaughtUp
	for more := true; more; tick = false {
		var blank bool
		var err error
		more, err = n.transport.storeRecord(func(rules *identity.Node) (identity.Record, bool) {
			r, f := rules.Record(), &rules.Facts
			f.Serving = serving
			f.Admits = n.admits()
			f.Probed = f.Probed || now.Sub(w.began) >= probeLimit
			f.Waited = w.state == identity.Forming && w.phase == r.Phase && now.Sub(w.since) >= n.cfg.formWait()
			blank = r.Blank()
			if recovered {
				rules.Recovered()
			}
			return rules.Next(tick, uint64(now.UnixMilli()))
		}, func(next identity.Record) error {
			if blank && next.Phase == identity.Member { // the log comes first, since a member without one counts as corrupt
				return n.entry.blank.assign(owner{node: next.Node})
			}
			return nil
		})
		if err != nil && w.failed == nil {
			n.cfg.Logger.Error("the identity of this node cannot be stored", "err", err)
		}
		if more || err != nil {
			w.failed = err
		}
	}
}

// host starts the Raft library in a directory that has just become that of a member, or has become it again.
func (w *rosterWatch) host() {
	n := w.n
	var err error
	c := n.entry.blank.take()
	if c.store == nil {
		c, err = n.openContents()
	}
	if err != nil {
		c.close()
	} else {
		err = n.startHost(c)
	}
	if err != nil {
		w.leave(fmt.Errorf("replicate: start node %d in %s: %w", n.cfg.NodeID, n.cfg.Dir, err))
	}
}

// leave ends the process.
func (w *rosterWatch) leave(why error) {
	if n := w.n; !n.entry.exited {
		n.entry.exited = true
		n.cfg.Logger.Error("the process ends", "err", why)
		logging.Flush(n.cfg.Logger)
		n.entry.exit(why)
	}
}

// hindrance returns why the node does not rejoin although the others could admit it, with the remedy; "": nothing is in the way.
func (w *rosterWatch) hindrance(r identity.Record) string {
	n, dir := w.n, w.n.cfg.Dir
	if n.cfg.NoRejoin {
		return "Config.NoRejoin keeps it from rejoining. Stop it, call replicate.Replace, and start it again"
	}
	if err := n.transport.checkReplace(); err != nil {
		return fmt.Sprintf("It cannot rejoin: %v", err)
	}
	if r.Blank() {
		return ""
	}
	// The new copy will take about as much as the old one.
	names, err := nodeData(dir)
	free, unknown := n.entry.free(dir)
	if need := sizeOf(dir, names...); err == nil && unknown == nil && !w.resumes() && free+sizeOf(dir, rejoinFolder) < need {
		return fmt.Sprintf("To rejoin it needs room for its old data and a new copy: %d MiB more, and %d MiB are free. Make room, or "+
			"stop the node and empty %s", need>>20+1, free>>20, dir)
	}
	return ""
}

// makeRoom deletes the data from before the last rejoin if it keeps the node from storing messages. The members that admitted the node had
// all that was confirmed.
func (w *rosterWatch) makeRoom() {
	n := w.n
	full := slices.ContainsFunc(n.transport.problems.all(), func(p problem) bool {
		return p.kind == problemDiskFull && p.node == n.cfg.NodeID
	})
	if path := filepath.Join(n.cfg.Dir, rejoinFolder); full && exists(path) && os.RemoveAll(path) == nil {
		n.cfg.Logger.Warn("the disk is full, so the data from before this node rejoined was deleted", "dir", path)
	}
}

// resumes reports whether an earlier process has begun to move the data aside.
func (w *rosterWatch) resumes() bool {
	why, err := os.ReadFile(filepath.Join(w.n.cfg.Dir, damagedFile))
	return err == nil && string(why) == interrupted
}

// sizeOf returns the bytes of the files below some entries of a directory.
func sizeOf(dir string, names ...string) (size int64) {
	for _, name := range names {
		_ = filepath.WalkDir(filepath.Join(dir, name), func(_ string, e fs.DirEntry, err error) error {
			if err == nil && e.Type().IsRegular() {
				if info, err := e.Info(); err == nil {
					size += info.Size()
				}
			}
			return nil // what cannot be read counts as nothing
		})
	}
	return size
}

// rejoin has the node admitted, if that is possible now, and gives it a new directory.
func (w *rosterWatch) rejoin(ctx context.Context, s identity.Status, blank bool) {
	n, t, dir := w.n, w.n.transport, w.n.cfg.Dir
	self, record, admitted := w.application.try(ctx, s)
	if !admitted {
		return
	}
	commit := func() error { return t.roster.file.write(record) }
	t.roster.storing.Lock()
	defer t.roster.storing.Unlock()
	var err error
	if blank {
		err = n.entry.blank.assign(self)
		if err == nil {
			err = commit()
		}
	} else {
		if !w.resumes() { // only the data from before the last rejoin is kept
			err = cmp.Or(os.RemoveAll(filepath.Join(dir, rejoinFolder)), syncDir(dir))
		}
		if err == nil {
			err = renew(dir, rejoinFolder, self, n.entry.log, commit)
		}
	}
	w.failed = err
	if err != nil {
		return // the replica has not voted, so the node asks for it again
	}
	n.entry.corrupt = nil
	w.application = application{t: t}
	n.cfg.Logger.Info("this node was admitted again, and gets its data from the others", "replica", self.replica)
	t.consult(func(rules *identity.Node) { rules.Stored(record) })
}
