package outbox

import (
	"context"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/stepcontext"
)

// firstInStep is first for a step of a durable job, which may call Once in several steps. The first of them decides for the whole job, so
// that a second copy of the message skips all steps. If the job applies, each step has a record of its own.
func (t *Tx) firstInStep(ctx context.Context, d *bourse.Delivery, step stepcontext.Step) (bool, error) {
	b := t.box
	applies := digest("", "applies", step.Job) // no queue has an empty name, so these keys are not those of a job
	undecided, err := t.record(ctx, digest("", "decided", step.Job))
	if err != nil {
		return false, err
	}
	if undecided {
		first, err := t.first(ctx, d)
		if err != nil || !first {
			return false, err
		}
		if _, err := t.record(ctx, applies); err != nil {
			return false, err
		}
	}
	dialect := b.opts.Dialect
	statement := dialect.insertUnlessExists(b.tables.once + " (id, created) SELECT ?, ? FROM " + b.tables.once + " o WHERE o.id = ?")
	n, err := exec(ctx, t.tx, dialect.bind(statement), digest("", "step", step.Job, step.Name), b.nowMicros(), applies)
	return n > 0, err
}
