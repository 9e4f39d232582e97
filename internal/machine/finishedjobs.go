package machine

import "github.com/boursemq/bourse/internal/model"

// relabel updates the label of e, if it has one, for its new content.
func (q *Queue) relabel(e *Entry, in *incoming) {
	if x := q.extraOf(e); x.label != "" {
		x.label = in.label()
		q.setExtra(x)
	}
}

// Finished returns up to limit of the listed outcomes before a position, newest first. next is the position to continue from, or the zero
// value at the end.
func (q *Queue) Finished(
	before model.ListPosition, only model.ListFilter, limit int, now model.Instant,
) (found []model.Finished, next model.ListPosition) {
	return q.status.Finished(before, only, limit, now, q.statusMemory().Window, q.Def.ShardName())
}
