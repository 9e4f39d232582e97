package replicate

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/boursemq/bourse/internal/logging"
	"github.com/boursemq/bourse/replicate/internal/identity"
)

// rosterTick is how often the counters of a directory advance. A copy of a running node is known to be old after two ticks.
const rosterTick = 500 * time.Millisecond

// rosterWatch is the state of watchRoster.
type rosterWatch struct {
	e           *entry
	env         *entryEnv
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
func (e *entry) watchRoster() {
	if !e.env.Identity.hasBegun() {
		return
	}
	ctx := e.env.Stopper.Context()
	w := rosterWatch{e: e, env: &e.env, application: e.newApplication(), began: time.Now(), since: time.Now()}
	if e.env.Cluster.seeking() != nil {
		w.seek(ctx)
	}
	ticks := time.NewTicker(rosterTick)
	defer ticks.Stop()
	for tick := false; ; {
		changed := e.env.Peers.changed()
		w.step(ctx, tick)
		select {
		case <-ticks.C:
			tick = true
			continue
		case <-changed:
		case <-e.env.Identity.wakeups():
		case <-e.env.Stopper.done():
			return
		}
		tick = false
	}
}

func (w *rosterWatch) step(ctx context.Context, tick bool) {
	if w.env.Cluster.seeking() != nil || w.env.Cluster.removed() {
		return
	}
	if tick || !w.files.knowsAll() { // step runs at each hello, and once both files are known a check at each tick is enough
		if err := w.checkFiles(); err != nil {
			w.leave(err)
			return
		}
	}
	if tick || w.failed == nil {
		w.store(tick)
	}
	record, status := w.env.Identity.standing()
	if status.State != w.state || record.Phase != w.phase {
		w.state = status.State
		w.phase = record.Phase
		w.since = time.Now()
		w.announce(record, status)
	}
	if record.Phase == identity.Member && status.State == identity.Voting && !w.env.Host.running() && !w.e.exited {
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
	case !w.env.Host.running():
		w.rejoin(ctx, status, record.Blank())
	case w.application.ripe(status):
		w.leave(fmt.Errorf("replicate: %s. The process ends once, since its broker has loaded that data. Start it again: "+
			"the node then rejoins by itself", w.loss(record)))
	}
}

// checkFiles returns an error if a file that the node has open was deleted or replaced. Writes and fsyncs to such a file succeed, so the
// node would go on confirming messages of which it has no copy.
func (w *rosterWatch) checkFiles() error {
	var open watchedFiles
	_ = w.env.Identity.withFile(func(file *recordFile) error {
		open.Identity = file.isOpen()
		open.Overwritten = file.overwritten()
		return nil
	})
	onDisk := w.env.Log.Storage.FS == nil // tests of power cuts keep the log in a file system of their own
	open.Log = onDisk && (w.e.blank.store != nil || w.env.Host.running() && w.env.Host.logStore() != nil)
	gone := w.files.lost(w.env.Dir, open)
	if gone == "" {
		return nil
	}
	return fmt.Errorf("replicate: %s of node %d in %s was deleted, moved or replaced while the node ran. The process ends once, since "+
		"its writes are no longer durable. Start it again: if data is missing, the node then rejoins by itself",
		gone, w.env.NodeID, w.env.Dir)
}

// store stores records until none is due.
func (w *rosterWatch) store(tick bool) {
	now := time.Now()
	serving := slices.ContainsFunc(w.env.Groups.openLogs(), func(l *shardLog) bool {
		_, _, known, err := w.env.Host.leaderOf(l.id())
		return known && err == nil
	})
	recovered := w.env.Identity.recovering() && w.env.Health.caughtUp(now)
	for more := true; more; tick = false {
		var blank bool
		var err error
		more, err = w.env.Identity.storeRecord(func(rules *identity.Node) (identity.Record, bool) {
			r, f := rules.Record(), &rules.Facts
			f.Serving = serving
			f.Admits = w.env.Admits()
			f.Probed = f.Probed || now.Sub(w.began) >= probeLimit
			f.Waited = w.state == identity.Forming && w.phase == r.Phase && now.Sub(w.since) >= w.env.Timing.formWait()
			blank = r.Blank()
			if recovered {
				rules.Recovered()
			}
			return rules.Next(tick, uint64(now.UnixMilli()))
		}, func(next identity.Record) error {
			if blank && next.Phase == identity.Member { // the log comes first, since a member without one counts as corrupt
				return w.e.blank.assign(owner{node: next.Node})
			}
			return nil
		})
		if err != nil && w.failed == nil {
			w.env.Logger.Error("the identity of this node cannot be stored", "err", err)
		}
		if more || err != nil {
			w.failed = err
		}
	}
}

// host starts the Raft library in a directory that has just become that of a member, or has become it again.
func (w *rosterWatch) host() {
	var err error
	c := w.e.blank.take()
	if c.store == nil {
		c, err = w.e.openContents()
	}
	if err != nil {
		c.close()
	} else {
		err = w.e.startHost(c)
	}
	if err != nil {
		w.leave(fmt.Errorf("replicate: start node %d in %s: %w", w.env.NodeID, w.env.Dir, err))
	}
}

// leave ends the process.
func (w *rosterWatch) leave(why error) {
	if !w.e.exited {
		w.e.exited = true
		w.env.Logger.Error("the process ends", "err", why)
		logging.Flush(w.env.Logger)
		w.env.Exit(why)
	}
}
