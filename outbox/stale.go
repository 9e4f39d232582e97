package outbox

// A proxy may send queries to a replica, which still has the rows that the relay has deleted. Pgpool-II is told not to; see Dialect.bind.
// Behind any other proxy the relay recognises such rows, and does not publish them again.

// relayedRows remembers at least the last maxBatchRows rows that the broker has confirmed.
type relayedRows struct{ recent, earlier map[rowKey]bool }

type rowKey struct {
	seq int64
	id  string
}

func (s *relayedRows) add(rows []*row) {
	if s.recent == nil || len(s.recent) >= maxBatchRows {
		s.earlier = s.recent
		s.recent = map[rowKey]bool{}
	}
	for _, r := range rows {
		s.recent[rowKey{r.seq, string(r.id)}] = true
	}
}

// skip counts the jobs that are remembered as stored, and reports whether there are any.
func (s *relayedRows) skip(jobs []*job) (found bool) {
	for _, j := range jobs {
		if key := (rowKey{j.seq, string(j.id)}); s.recent[key] || s.earlier[key] {
			j.stored = true
			j.refusal = nil
			found = true
		}
	}
	return found
}

// awaitReplica gives a replica time to catch up.
func (t *term) awaitReplica() {
	if t.reports.due(report{cause: "replica"}, t.timers.Time()) {
		t.log.Warn("the outbox relay reads rows that it has deleted; send all queries of its sql.DB to the primary", "table", t.opts.Table)
	}
	t.sleep(t.ctx, t.opts.Poll, nil)
}
