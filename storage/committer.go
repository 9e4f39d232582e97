package storage

// committer is the last stage of the commit pipeline. It passes each batch to Options.Commit, and then returns it to the appender.
type committer struct {
	// Fixed after Open.
	commit    func([]Committed, error) // Options.Commit; may be nil
	state     *logState
	segments  *segmentTable
	refs      *refCounts
	appender  *appender
	reclaimer *reclaimer
	in        <-chan *batch // sent and closed by the syncer

	records []Committed // the reused buffer for the argument of commit; owned by the committer's goroutine
}

// run is the committer's goroutine. It ends after the syncer.
func (c *committer) run() {
	for b := range c.in {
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
		idle := c.appender.release(b)
		c.reclaimer.afterBatch(bytes, segmentsChanged, idle)
	}
}

// applyMoves moves references to the copies that b has made valid, and tells the waiting compactor. It must run before Options.Commit,
// because a Mark taken there comes after these moves in the log.
func (c *committer) applyMoves(b *batch) {
	for _, record := range b.moves {
		err := b.err
		if err == nil {
			err = c.state.fail(c.refs.applyMoves(record.Data))
		}
		if m, ok := record.Owner.(*moveRecord); ok {
			m.done <- err
		}
	}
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
