package machine

import (
	"github.com/boursemq/bourse/internal/btree"
	"github.com/boursemq/bourse/internal/invariant"
	"github.com/boursemq/bourse/internal/machine/status"
	"github.com/boursemq/bourse/internal/machine/trees"
	"github.com/boursemq/bourse/internal/model"
	"github.com/boursemq/bourse/internal/wire"
)

// extra holds the attributes that only some jobs have. Extras are in a tree of their own, apart from the optional attributes, so that
// messages with a TTL or a group do not pay for them. An extra lives as long as its message is in the queue, and is never changed in place.
type extra struct {
	number   uint64 // of the message
	retry    string // its encoded model.RetryPolicy; "": that of the queue
	progress string // see Progress.Encode; "": none was saved
	label    string // its id and kind, see status.NewLabel; "": its outcome will not be listed
	freed    bool   // its latest backoff does not block its message group, see Settings.BackoffFreesGroup
}

func (x extra) isEmpty() bool { return x.retry == "" && x.progress == "" && x.label == "" && !x.freed }

// extraOf returns the extra of e, which is empty if it has none.
func (q *Queue) extraOf(e *Entry) extra {
	if q.extras == nil {
		return extra{number: q.number(*e)}
	}
	key := extra{number: q.number(*e)}
	if x, ok := btree.Get(q.extras, key); ok {
		return x
	}
	return key
}

// setExtra stores x, or removes the extra with its number if x is empty.
func (q *Queue) setExtra(x extra) {
	switch {
	case !x.isEmpty():
		trees.Make(&q.extras, newExtras)
		btree.ReplaceOrInsert(q.extras, x)
	case q.extras != nil:
		btree.Delete(q.extras, x)
	}
}

// takeJob sets the retry policy and the progress to those of the message with the attributes a.
func (x *extra) takeJob(a *model.Attributes) {
	retry, progress, _ := model.DecodeJob(a.Job)
	x.retry = string(retry)
	x.progress = string(progress)
}

func (x extra) appendTo(dst []byte) []byte {
	dst = wire.AppendString(wire.AppendString(wire.AppendUvarint(dst, x.number), x.retry), x.progress)
	return wire.AppendBool(wire.AppendString(dst, x.label), x.freed)
}

func (q *Queue) decodeExtras(r *wire.Reader) {
	last := uint64(0)
	for range r.Count(5) {
		x := extra{r.Uvarint(), r.String(), r.String(), r.String(), r.Bool()}
		if x.number <= last || !x.valid() {
			r.Fail()
			return
		}
		q.setExtra(x)
		last = x.number
	}
}

func (x extra) valid() bool {
	return !x.isEmpty() && model.ValidRetry([]byte(x.retry)) && model.ValidProgress([]byte(x.progress)) &&
		(x.label == "" || status.ValidLabel(x.label))
}

// checkExtras tests that each extra belongs to a message. found is how many of the messages of q have one.
func (q *Queue) checkExtras(found int) {
	invariant.Check(found == btree.Len(q.extras), "queue 22: %d extras, %d messages have one", btree.Len(q.extras), found)
	for x := range btree.All(q.extras) {
		invariant.Check(x.valid(), "queue 22: extra %+v", x)
	}
}
