package storage

// committer is the last stage of the commit pipeline. It passes each batch to Options.Commit, and then returns it to the appender. It also
// passes the progress of the syncer to Options.Fsynced.
type committer struct {
	// Fixed after Open.
	commit    func([]Committed, error) // Options.Commit; may be nil
	fsynced   func(uint64, error)      // Options.Fsynced; may be nil
	state     *logState
	segments  *segmentTable
	refs      *refCounts
	appender  *appender
	syncer    *syncer
	reclaimer *reclaimer
	in        <-chan *batch // sent and closed by the writer

	// Owned by the committer's goroutine.
	records []Committed // the reused buffer for the argument of commit
	durable uint64      // the last sequence number that is known to be durable
	awaited uint64      // the end of the last batch that was committed and needs an fsync
	syncErr error       // a failed fsync, after which durable no longer changes
	err     error       // the error of the first failed batch, which all later batches get too

	move        *moveRecord // the compactor's record, if it waits for an fsync
	moveAwaited uint64      // the value of awaited when that record was committed
}

// run is the committer's goroutine. It ends after the writer, when no committed record waits for an fsync any more.
func (c *committer) run() {
	for b := c.next(); b != nil; b = c.next() {
		c.decide(b)
		bytes := 0 // A batch that holds only the compactor's records does not count as churn.
		if len(b.owners) > 0 {
			bytes = b.bytes
			c.reclaimer.noteAppend()
		}
		segmentsChanged := len(b.moves) > 0
		if b.err == nil && (len(b.owners) > 0 || b.internal) {
			c.refs.addLogged(b.bytes)
			c.refs.setCommitted(commitPoint{next: b.last + 1, end: b.end})
			if c.segments.setCommitted(b.end.segment()) {
				segmentsChanged = true
			}
		}
		c.applyMoves(b)
		if c.commit != nil && (len(b.owners) > 0 || b.poked) {
			c.callCommit(b)
		}
		idle := c.appender.release(b, c.settled())
		c.reclaimer.afterBatch(bytes, segmentsChanged, idle)
	}
	_ = c.awaitFsync(c.awaited) // Options.Fsynced gets the error.
}

// settled reports whether no committed record waits for an fsync.
func (c *committer) settled() bool { return c.awaited <= c.durable || c.syncErr != nil }

// next returns the next batch, or nil after the last. Meanwhile it reports the fsyncs that committed records wait for.
func (c *committer) next() *batch {
	for !c.settled() {
		select {
		case b := <-c.in:
			return b
		case <-c.syncer.ended:
			c.report()
			if c.settled() {
				c.reclaimer.afterBatch(0, false, c.appender.settle())
			}
		}
	}
	return <-c.in
}

// decide waits until b may be committed, and sets its error.
func (c *committer) decide(b *batch) {
	c.report()
	switch {
	case c.err != nil:
	case b.err != nil:
		_ = c.awaitFsync(c.awaited) // The owner gets the outcomes of earlier records first.
		c.err = b.err
	case b.needsFsync() && b.syncFirst:
		c.err = c.awaitFsync(b.last)
	case c.syncErr != nil && (c.awaited > c.durable || b.needsFsync() && b.last > c.durable):
		c.err = c.syncErr
	case b.needsFsync():
		c.awaited = b.last
	}
	b.err = c.err
}

// awaitFsync returns nil when the log is durable up to sequence. The writer must ask the syncer for that.
func (c *committer) awaitFsync(sequence uint64) error {
	for c.report(); c.durable < sequence; c.report() {
		if c.syncErr != nil {
			return c.syncErr
		}
		<-c.syncer.ended
	}
	return nil
}

// report passes on how far the syncer has come since the last call.
func (c *committer) report() {
	durable, err := c.syncer.progress()
	if c.syncErr != nil || durable == c.durable && err == nil {
		return
	}
	c.durable = durable
	c.syncErr = err
	if c.fsynced != nil {
		c.fsynced(durable, err)
	}
	c.answerCompactor()
}

// applyMoves moves references to the copies that b has made valid. It must run before Options.Commit, because a Mark taken there comes
// after these moves in the log. The moves need not be durable yet: only a checkpoint frees the originals, and it fsyncs the log first.
func (c *committer) applyMoves(b *batch) {
	for _, record := range b.moves {
		err := b.err
		if err == nil {
			err = c.state.fail(c.refs.applyMoves(record.Data))
		}
		m, ok := record.Owner.(*moveRecord)
		switch {
		case !ok:
		case err != nil:
			m.done <- err
		default:
			c.move = m
			c.moveAwaited = c.awaited
			c.answerCompactor()
		}
	}
}

// answerCompactor lets the compactor go on once the fsyncs up to its record have ended. That keeps it to the pace of the disk.
func (c *committer) answerCompactor() {
	switch {
	case c.move == nil:
		return
	case c.moveAwaited <= c.durable:
		c.move.done <- nil
	case c.syncErr != nil:
		c.move.done <- c.syncErr
	default:
		return
	}
	c.move = nil
}

// callCommit passes the owner's records in b to Options.Commit.
func (c *committer) callCommit(b *batch) {
	records := b.appendTo(c.records)
	c.refs.setBatch(records)
	c.commit(records, b.err)
	c.refs.setBatch(nil)
	clear(records) // The buffer must not keep the payloads alive.
	if cap(records) > maxReusedRecords {
		records = nil
	}
	c.records = records[:0]
}
