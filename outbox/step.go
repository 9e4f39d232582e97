package outbox

import (
	"context"
	"math"
	"strconv"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/jobs/identity"
	"github.com/boursemq/bourse/internal/jobs/stepcontext"
)

// A durable job may call Once in several steps, and each step has a record of its own. If its message is in the queue twice, one of the two
// jobs must skip all steps. So the first Once of a job claims the message, by one entry in the table of runs:
//
//	id   a hash of the message's key; or the same as job, if the job needs no message of its own
//	job  a hash of the job that has made the claim
//
// A job can outlive that entry. It then claims the message anew, since only the presence of a record ever skips a step. The key of the
// message is not recorded beside the claim: if pruning came between the two, the job would take itself for a copy.
//
// No queue has an empty name, so the hashes that begin with one are not those of a job or of a history.

// firstInStep is first for a step of a durable job. The code outside its steps counts as one more.
func (t *Tx) firstInStep(ctx context.Context, d *bourse.Delivery, step stepcontext.Step) (bool, error) {
	applies, err := t.renewClaim(ctx, step.Job)
	if err == nil && !applies {
		applies, err = t.decide(ctx, d, step)
	}
	if err != nil || !applies {
		return false, err
	}
	if step.Name == "" { // a Once without the context of its handler looks for this record
		if _, err := t.record(ctx, jobKey(d)); err != nil {
			return false, err
		}
	}
	return t.record(ctx, identity.StepKey(step.Job, step.Name))
}

func ownerOf(job string) []byte { return digest("", "owner", job) }

// renewClaim reports whether the job has a claim, which then lasts as long as the record of this step.
func (t *Tx) renewClaim(ctx context.Context, job string) (bool, error) {
	b := t.box
	dialect := b.opts.Dialect
	claim := clause{
		text: "SELECT id AS v FROM " + dialect.byIndex(b.tables.runs, b.tables.runsByJob) + " WHERE job = ? LIMIT 1",
		args: []any{ownerOf(job)},
	}
	// The time changes in any case, since MySQL does not count a row that stays as it is.
	const renew = " SET created = CASE WHEN created < ? THEN ? ELSE created + 1 END WHERE id = " + foundValue
	now := b.nowMicros()
	return t.writeIfFound(ctx, claim, "UPDATE "+dialect.byKey(b.tables.runs)+renew, now, now)
}

// decide reports whether a job without a claim applies, and makes the claim if it does.
func (t *Tx) decide(ctx context.Context, d *bourse.Delivery, step stepcontext.Step) (bool, error) {
	if step.Generation > 0 {
		return t.decideAfterContinue(ctx, d, step)
	}
	job := step.Job
	owner := ownerOf(job)
	claimed, err := t.claim(ctx, owner, owner, t.box.recorded(digest("", "applies", job))) // a decision that is stored without a claim
	if err != nil || claimed {
		return claimed, err
	}
	applied, err := t.appliedWithoutClaim(ctx, d)
	if err != nil {
		return false, err
	}
	claimed, err = t.claim(ctx, digest("", "claim", string(jobKey(d))), owner, not(applied))
	if err != nil || !sharesID(d) {
		return claimed, err
	}
	if !claimed {
		claimed, err = t.standInForAllSteps(ctx, d, job)
	}
	if err != nil || !claimed {
		return false, err
	}
	return true, t.beginRun(ctx, d)
}

// decideAfterContinue is decide for a job that has begun anew, and so has another identity. Each generation of a message is claimed by
// itself. A job that stands in runs them all again.
func (t *Tx) decideAfterContinue(ctx context.Context, d *bourse.Delivery, step stepcontext.Step) (bool, error) {
	owner := ownerOf(step.Job)
	claimed, err := t.claim(ctx, digest("", "claim", string(jobKey(d)), strconv.FormatInt(step.Generation, 10)), owner, always)
	if err != nil || claimed {
		return claimed, err
	}
	return t.claim(ctx, owner, owner, t.box.recorded(standsInKey(d)))
}

func standsInKey(d *bourse.Delivery) []byte { return digest("", "stands in", string(runOf(d))) }

// claim inserts a claim if a condition holds, and reports whether it is new.
func (t *Tx) claim(ctx context.Context, id, owner []byte, when clause) (bool, error) {
	b := t.box
	when.text = "SELECT 1 AS v FROM (SELECT 1 AS one) o WHERE " + when.text
	insert := b.opts.Dialect.insertUnlessExists(b.tables.runs + " (id, job, is_row, created) SELECT ?, ?, 0, ? " + fromFound)
	return t.writeIfFound(ctx, when, insert, id, owner, b.nowMicros())
}

// appliedWithoutClaim returns the condition that the message has a record but no claim, as after a Once without the context of its
// handler. A record that is due for pruning does not count: it may be this job's own, whose decision has been pruned just before.
func (t *Tx) appliedWithoutClaim(ctx context.Context, d *bourse.Delivery) (clause, error) {
	b := t.box
	since := int64(math.MinInt64)
	if b.opts.Remember != bourse.NoLimit {
		since = b.forgottenBefore()
	}
	applied := clause{text: "EXISTS (SELECT 1 FROM " + b.tables.once + " WHERE id = ? AND created >= ?)", args: []any{jobKey(d), since}}
	old, err := t.usesOldDone(ctx, d)
	if old {
		applied.text += " OR EXISTS (SELECT 1 FROM done WHERE queue = ? AND id = ? AND created >= ?)"
		applied.args = append(applied.args, d.Queue, d.ID, since)
	}
	return applied, err
}

// standInForAllSteps is standIn for a job that has skipped no step yet.
func (t *Tx) standInForAllSteps(ctx context.Context, d *bourse.Delivery, job string) (bool, error) {
	skipped := digest("", "decided", job) // records that the job has skipped a step
	standsIn, err := t.standIn(ctx, d, not(t.box.recorded(skipped)))
	if err != nil {
		return false, err
	}
	if !standsIn {
		_, err := t.record(ctx, skipped)
		return false, err
	}
	if _, err := t.record(ctx, standsInKey(d)); err != nil {
		return false, err
	}
	return t.claim(ctx, ownerOf(job), ownerOf(job), always)
}

// recorded returns the condition that Once has a record.
func (b *Box) recorded(key []byte) clause {
	return clause{text: "EXISTS (SELECT 1 FROM " + b.tables.once + " WHERE id = ?)", args: []any{key}}
}
