package outbox

// skipApplied counts a job with an ID of its own as stored if Once has recorded it. For most jobs a second copy does no harm, but that of a
// unique job could cost a later run:
//
//  1. A relay publishes the job, and dies before it has deleted the row.
//  2. The job runs, which frees its ID in a queue with Dedup.UntilDone or UntilStarted.
//  3. The application commits the job again.
//  4. The next relay publishes both rows. The queue takes the copy, and drops the new job as its duplicate.
//  5. Once skips the copy.
//
// A batch whose IDs are all generated costs no query.
func (t *term) skipApplied(a *attempt) error {
	jobs := map[string]*job{}
	for _, j := range a.jobs {
		m := &j.message
		row := headerText(m.Headers, Header)
		if j.refusal == nil && row != "" && row != m.ID && m.Exchange == "" && len(m.MoreKeys) == 0 {
			jobs[string(keyOf(m.RoutingKey, m))] = j
		}
	}
	if len(jobs) == 0 {
		return nil
	}
	var keys [][]byte
	for key := range jobs {
		keys = append(keys, []byte(key))
	}
	d := t.opts.Dialect
	these := d.bytesIn("id", keys)
	recorded, err := read(t.grace, t.Box, scanValue[[]byte], "SELECT id FROM "+d.byKey(t.tables.once)+" WHERE "+these.text, these.args...)
	if err != nil {
		return err
	}
	for _, key := range recorded {
		jobs[string(key)].stored = true
	}
	return nil
}
