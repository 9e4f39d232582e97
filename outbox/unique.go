package outbox

import (
	"context"
	"slices"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/jobs/identity"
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
//	id       for a row, the key by which Once records it; for a run, see beginRun
//	seq      the counter
//	job      a hash of the queue and the ID
//	is_row   1: a relay is about to publish this row for the first time. 0: Once begins a run
//	body     for a row, a hash of its body, or storedBody once its queue has stored it. NULL if neither is known
//	created  for pruning
//
// If a history ends with a row that is not known to be stored, a job that Once would skip stands in for that row; see standin.go. The relay
// notes that a row was stored, and not that it was dropped: that note could come too late for the job that must stand in.
//
// Until the broker has confirmed a row, its note has a marker in the same table, so that no job takes the row for dropped:
//
//	id       see markerOf
//	job      the id of the note
//	body     NULL while the relay awaits the broker's answer; storedBody if the row stays in the outbox, and will be published again

func markerOf(key []byte) []byte { return digest("", "relaying", string(key)) }

// storedBody is the hash of no body.
var storedBody = make([]byte, 16)

func historyOf(queue, id string) []byte { return digest(queue, id) }

// checkUnique refuses a unique job for a queue without Dedup before its transaction commits. What a client knows of the queues may be out
// of date, so its row stays in the table until the queue has Dedup.
func (b *Box) checkUnique(m *model.Message) error {
	if !identity.IsUniqueJob(m) || b.isClient() {
		return nil
	}
	t := b.parts.Backend.Known()
	targets, _ := t.RouteMessage(m) // the exchange may be declared later
	for _, id := range targets {
		if def, _ := t.QueueByID(id); identity.LacksDedup(m, &def) {
			return backend.NoDedup(def.DeclaredName())
		}
	}
	return nil
}

// neverDrops reports whether every duplicate becomes the content of a job that has not started.
func neverDrops(q *model.QueueDef) bool {
	return q.Dedup.UntilStarted && q.Dedup.OnDuplicate.Replaces()
}

// notesPerInsert keeps a statement below every database's limit on parameters.
const notesPerInsert = 128

// A note is the entry of a row in the history of one of its queues.
type note struct {
	queue          model.QueueID
	key, job, body []byte
}

// hasOwnID reports whether m came through an outbox, and other rows may have its ID.
func hasOwnID(m *bourse.Message) bool { return identity.HasOwnID(backend.MessageOf(m)) }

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
		name := def.DeclaredName()
		notes = append(notes, note{queue: id, key: keyOf(name, m), job: historyOf(name, m.ID), body: digest(string(m.Body))})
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
	var replacing []*job
	lastOf := map[string]*job{} // by history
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
			replacing = append(replacing, j)
		}
		j.notes = notes
		for _, n := range notes {
			lastOf[string(n.job)] = j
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
	if err := t.forgetStored(a); err != nil {
		return err
	}
	if err := t.chooseSubmitted(lastOf); err != nil || added == 2*int64(len(all)) {
		return err
	}
	var markers [][]byte
	for _, n := range all {
		markers = append(markers, markerOf(n.key))
	}
	if err := t.updateRuns(markers, "body = NULL, created = ?", t.nowMicros()); err != nil {
		return err
	}
	return t.skipReplaced(replacing)
}

// forgetStored undoes the notes that the rows of released marks were stored, since a restored queue may drop them.
func (t *term) forgetStored(a *attempt) error {
	for _, j := range a.jobs {
		if j.reason != releasedReason {
			continue
		}
		for _, n := range j.notes {
			if err := t.updateRuns([][]byte{n.key}, "body = ?", n.body); err != nil {
				return err
			}
		}
	}
	return nil
}

// insertNotes inserts notes with their markers.
func (b *Box) insertNotes(ctx context.Context, notes []note) (added int64, err error) {
	var args []any
	for _, n := range notes {
		args = append(args, n.key, n.job, n.body, b.nowMicros(), markerOf(n.key), n.key, b.nowMicros())
	}
	values := strings.Repeat(", (?, ?, 1, ?, ?), (?, ?, 0, NULL, ?)", len(notes))[2:]
	return b.write(ctx, b.opts.Dialect.insertUnlessExists(b.tables.runs+" (id, job, is_row, body, created) VALUES "+values), args...)
}

// skipReplaced counts a job as stored if its histories have later rows, which are published or still in the table. A second try of the job
// could replace such a row in its queue, and then be skipped by Once.
func (t *term) skipReplaced(replacing []*job) error {
	var keys [][]byte
	for _, j := range replacing {
		for _, n := range j.notes {
			keys = append(keys, n.key)
		}
	}
	replaced, err := t.notesBeside(t.grace, keys, "l.seq > r.seq AND l.is_row = 1")
	if err != nil {
		return err
	}
	for _, j := range replacing {
		if !slices.ContainsFunc(j.notes, func(n note) bool { return !replaced[string(n.key)] }) {
			j.stored = true
		}
	}
	return nil
}

// notesBeside returns those of the notes r whose history has an entry l that meets a condition.
func (b *Box) notesBeside(ctx context.Context, keys [][]byte, condition string) (map[string]bool, error) {
	if len(keys) == 0 {
		return nil, nil
	}
	these := b.opts.Dialect.bytesIn("r.id", keys)
	found, err := read(ctx, b, scanValue[[]byte], "SELECT r.id FROM "+b.tables.runs+" r WHERE "+these.text+" AND (SELECT 1 FROM "+
		b.opts.Dialect.byIndex(b.tables.runs+" l", b.tables.runsByJob)+" WHERE l.job = r.job AND "+condition+" LIMIT 1) = 1", these.args...)
	set := map[string]bool{}
	for _, key := range found {
		set[string(key)] = true
	}
	return set, err
}

// chooseSubmitted decides for which jobs the relay must learn whether they are dropped, which is slower. Those are the ones that end a
// history which has an earlier entry, since only then can another job stand in.
func (t *term) chooseSubmitted(lastOf map[string]*job) error {
	var keys [][]byte
	for history, j := range lastOf {
		at := slices.IndexFunc(j.notes, func(n note) bool { return string(n.job) == history })
		keys = append(keys, j.notes[at].key)
	}
	repeated, err := t.notesBeside(t.grace, keys, "l.seq < r.seq")
	for _, j := range lastOf {
		j.submit = slices.ContainsFunc(j.notes, func(n note) bool { return repeated[string(n.key)] })
	}
	return err
}

// splitSubmitted returns the jobs of a chunk that can be published at once in one transaction, and those that can be submitted at once.
// The rest must follow a submitted job of their lane.
func splitSubmitted(chunk []*job) (atomic, submitted []*job) {
	waits := map[int64]bool{}
	for _, j := range chunk {
		switch {
		case waits[j.lane]:
		case j.submit:
			submitted = append(submitted, j)
			waits[j.lane] = j.lane != 0
		default:
			atomic = append(atomic, j)
		}
	}
	return atomic, submitted
}

// noteAnswers notes which queues have added the submitted jobs, so that no job there stands in for them, and then settles the markers.
func (t *term) noteAnswers(a *attempt) error {
	var notDropped, answered [][]byte
	for _, j := range a.jobs {
		for _, n := range j.notes {
			if j.submit && slices.Contains(j.addedTo, n.queue) {
				notDropped = append(notDropped, n.key)
			}
			if j.stored {
				answered = append(answered, markerOf(n.key))
			} else {
				notDropped = append(notDropped, markerOf(n.key))
			}
		}
	}
	if err := t.updateRuns(notDropped, "body = ?", storedBody); err != nil || len(answered) == 0 {
		return err
	}
	these := t.opts.Dialect.bytesIn("id", answered)
	_, err := t.write(t.grace, t.opts.Dialect.deleteByKey(t.tables.runs)+" WHERE "+these.text, these.args...)
	return err
}

// updateRuns applies an assignment with one placeholder to entries of the table of runs.
func (t *term) updateRuns(ids [][]byte, assignment string, value any) error {
	if len(ids) == 0 {
		return nil
	}
	these := t.opts.Dialect.bytesIn("id", ids)
	_, err := t.write(t.grace, "UPDATE "+t.opts.Dialect.byKey(t.tables.runs)+" SET "+assignment+" WHERE "+these.text,
		append([]any{value}, these.args...)...)
	return err
}
