package outbox

import (
	"context"
	"slices"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

// A queue with Dedup.UntilDone or UntilStarted drops a job because another one with its ID is still to run. But Once may skip that one:
//
//  1. Once applies the job of row 1.
//  2. That job waits in the queue again: a relay has published it twice, or its consumer died before the ack.
//  3. The application commits row 2, with the same ID. The queue drops it as a duplicate.
//  4. Once skips the job of row 1, so no run follows the commit of row 2.
//
// The table of runs prevents step 4. For each queue and ID it has a history, in the order of one counter of the database:
//
//	id       for a row, the key by which Once records it; random for a run
//	seq      the counter
//	job      a hash of the queue and the ID
//	is_row   1: a relay is about to publish this row for the first time. 0: Once begins a run
//	body     for a row, a hash of the only body that may stand in for it; NULL: any
//	created  for pruning
//
// If a history ends with a row, no run has begun since the commit of that row. A job that Once would skip then stands in: Once records the
// row, and applies the job. Each run still records a row of its own, so there are never more runs than rows. The table is only appended to,
// so a relay that is late changes nothing, and an ordinary run locks nothing that the relay needs.

// notesPerInsert keeps a statement below every database's limit on parameters.
const notesPerInsert = 200

// A note is the entry of a row in the history of one of its queues.
type note struct {
	key, job, body []byte
}

// hasOwnID reports whether m came through an outbox, and other rows may have its ID.
func hasOwnID(m *bourse.Message) bool {
	row := headerText(m.Headers, Header)
	return row != "" && row != m.ID
}

// notesOf returns the notes of j. replaces reports whether all its queues give a waiting job the content of a duplicate.
func (a *attempt) notesOf(j *job) (notes []note, replaces bool) {
	m := &j.message
	replaces = len(j.targets) > 0
	for _, id := range j.targets {
		def, _ := a.topology.QueueByID(id)
		replaces = replaces && def.Dedup.EndsWithMessage() && def.Dedup.OnDuplicate.Replaces()
		if !def.Dedup.EndsWithMessage() {
			continue
		}
		n := note{key: keyOf(def.DeclaredName(), m), job: digest(def.DeclaredName(), m.ID)}
		if def.Dedup.UntilStarted && def.Dedup.OnDuplicate.Replaces() { // such a queue drops no row, and the latest content must run
			n.body = digest(string(m.Body))
		}
		notes = append(notes, n)
	}
	return notes, replaces
}

// refuseUnknown refuses j if the topology lacks its queue or exchange. The broker might know better, and store j without its notes.
func (a *attempt) refuseUnknown(j *job) {
	m := backend.MessageOf(&j.message)
	if len(j.targets) > 0 || m.Check(model.MaxBodyBytes, a.relay.parts.Clock) != nil {
		return
	}
	_, err := a.topology.RouteMessage(m)
	if err == nil && m.Exchange == "" {
		err = backend.NoQueue(m.RoutingKey)
	}
	if err == nil {
		return
	}
	if h := a.relay.broker.Health(); !h.Ready {
		err = errtext.Errorf("%w, or the broker is not ready: %s", err, h.WhyNotReady)
	}
	a.record(j, refusalFor(j, err))
}

// noteUnique adds the rows of an attempt to their histories. Rows with a generated ID, or for other queues, cost no statement.
func (t *term) noteUnique(a *attempt) error {
	var all []note
	replacing := map[*job][]note{}
	for _, j := range a.jobs {
		if j.refusal != nil || !hasOwnID(&j.message) {
			continue
		}
		if a.outdated != nil { // Its queue may exist, or have become one that needs notes.
			t.health.published(false, a.outdated, t.timers.Time())
			return a.outdated
		}
		a.refuseUnknown(j)
		notes, replaces := a.notesOf(j)
		all = append(all, notes...)
		if replaces {
			replacing[j] = notes
		}
	}
	added := int64(0)
	for notes := range slices.Chunk(all, notesPerInsert) {
		n, err := t.insertNotes(t.grace, notes)
		if err != nil {
			return err
		}
		added += n
	}
	if added == int64(len(all)) || len(replacing) == 0 {
		return nil
	}
	return t.skipReplaced(replacing)
}

func (b *Box) insertNotes(ctx context.Context, notes []note) (added int64, err error) {
	var args []any
	for _, n := range notes {
		var body any // some drivers store a nil slice as an empty value
		if n.body != nil {
			body = n.body
		}
		args = append(args, n.key, n.job, body, b.nowMicros())
	}
	values := strings.Repeat(", (?, ?, 1, ?, ?)", len(notes))[2:]
	return b.write(ctx, b.opts.Dialect.insertUnlessExists(b.tables.runs+" (id, job, is_row, body, created) VALUES "+values), args...)
}

// skipReplaced counts a job as stored if its histories have later rows, which are published or still in the table. A second try of the job
// could replace such a row in its queue, and then be skipped by Once.
func (t *term) skipReplaced(replacing map[*job][]note) error {
	var keys [][]byte
	for _, notes := range replacing {
		for _, n := range notes {
			keys = append(keys, n.key)
		}
	}
	these := t.opts.Dialect.bytesIn("r.id", keys)
	found, err := read(t.grace, t.Box, scanValue[[]byte], "SELECT r.id FROM "+t.tables.runs+" r WHERE "+these.text+
		" AND EXISTS (SELECT 1 FROM "+t.tables.runs+" l WHERE l.job = r.job AND l.seq > r.seq AND l.is_row = 1)", these.args...)
	if err != nil {
		return err
	}
	replaced := map[string]bool{}
	for _, key := range found {
		replaced[string(key)] = true
	}
	for j, notes := range replacing {
		j.stored = !slices.ContainsFunc(notes, func(n note) bool { return !replaced[string(n.key)] })
	}
	return nil
}

// firstOrStandIn is record for a job whose ID other rows may have. If the job is recorded, it tries the row that ends its history.
func (t *Tx) firstOrStandIn(ctx context.Context, d *bourse.Delivery, key []byte) (bool, error) {
	b := t.box
	dialect := b.opts.Dialect
	job := digest(d.Queue, d.ID)
	first, err := t.record(ctx, key)
	if err == nil && !first {
		last := "SELECT id, is_row, body FROM " + dialect.byIndex(b.tables.runs, b.tables.runsByJob) +
			" WHERE job = ? ORDER BY seq DESC LIMIT 1"
		statement := dialect.insertUnlessExists(b.tables.once + " (id, created) SELECT id, ? FROM (" + last + ") l " +
			"WHERE is_row = 1 AND (body IS NULL OR body = ?)")
		var n int64
		n, err = exec(ctx, t.tx, dialect.bind(statement), b.nowMicros(), job, digest(string(d.Body)))
		first = n > 0
	}
	if err != nil || !first {
		return false, err
	}
	statement := "INSERT INTO " + b.tables.runs + " (id, job, is_row, created) VALUES (?, ?, 0, ?)"
	_, err = t.tx.ExecContext(ctx, dialect.bind(statement), newRowID(), job, b.nowMicros())
	return err == nil, err
}
