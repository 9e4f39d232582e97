package identity

import (
	"maps"
	"strconv"

	"github.com/boursemq/bourse/internal/model"
)

// End tells the ends of a flow apart. Each of them runs OnEnd with the same message, so only the flow knows which one it is. A flow is not
// resumed while its OnEnd is in the queue, so the answer is the same for all attempts.
type End struct {
	Resumed int64 // how often Retry and Skip have continued the flow before; 0: it is the first end
	// Final says that no step has failed, or that the flow was cancelled. If the flow ends again, then only because a callback has died and
	// is retried, and that is the same job.
	Final bool
}

// FlowOfOnEnd returns the ID of the flow whose OnEnd m is.
func FlowOfOnEnd(m *model.Message) (id string, ok bool) {
	if !IsStep(m) {
		return "", false
	}
	id, step, _ := model.StepOf(m.ID, m.Headers)
	return id, step == model.StepOnEnd
}

// EndOf returns the end that the OnEnd m belongs to. f is the flow that has its ID now, or the zero value.
func EndOf(m *model.Message, f *model.FlowStatus) End {
	if f.Run != model.RunOf(m.Headers) { // the flow was forgotten
		resumed, _ := m.Headers[endHeader].(int64)
		return End{Resumed: resumed}
	}
	return End{Resumed: int64(f.Resumed), Final: f.Outcome == model.FlowDone || f.Outcome == model.FlowCancelled}
}

// Mark notes e in the dead letter m, if that has room for another header.
func (e End) Mark(m *model.Message) {
	if e.Resumed == 0 {
		return
	}
	marked := *m
	marked.Headers = maps.Clone(m.Headers)
	marked.Headers[endHeader] = e.Resumed
	if marked.ValidateHeaders("") == nil {
		*m = marked
	}
}

// Key returns the finer key of e for the OnceKey or StepKey of an OnEnd.
func (e End) Key(key []byte) []byte {
	return Digest("", "end", string(key), strconv.FormatInt(e.Resumed, 10))
}

// FinalKey is End.Key for whichever end is Final.
func FinalKey(key []byte) []byte { return Digest("", "final end", string(key)) }

// AnyEndKey returns the key of the record which says that some End.Key is recorded. Old records have neither.
func AnyEndKey(key []byte) []byte { return Digest("", "any end", string(key)) }
