package admin

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apierror"
	"github.com/boursemq/bourse/admin/internal/apijson"
)

// The routes that change the messages of a queue: all of them, those that match a filter, or a single one.

func (s *server) pauseQueue(r *request) (any, error) {
	if err := r.checkNoBody(); err != nil {
		return nil, err
	}
	return nil, s.b.Pause(r.ctx, r.name)
}

func (s *server) resumeQueue(r *request) (any, error) {
	if err := r.checkNoBody(); err != nil {
		return nil, err
	}
	return nil, s.b.Resume(r.ctx, r.name)
}

func (s *server) purgeQueue(r *request) (any, error) {
	if err := r.checkNoBody(); err != nil {
		return nil, err
	}
	before, _ := r.read.QueueStats(r.name) // Purge returns only a total.
	n, err := s.b.Purge(r.ctx, r.name)
	return struct {
		Purged    int `json:"purged"`
		Suspended int `json:"suspended,omitempty"`
	}{n, min(n, before.Suspended)}, err
}

// resultJSON is what an action has done. Matched is the sum of Done, Skipped, Failed, Orphans and Awaiting, plus the messages whose
// outcome is unknown because of an interruption.
type resultJSON struct {
	Matched   int           `json:"matched"`
	Done      int           `json:"done"`
	Skipped   int           `json:"skipped"`
	Failed    int           `json:"failed"`
	Orphans   int           `json:"orphans,omitempty"`
	Awaiting  int           `json:"awaiting,omitempty"`  // the jobs that a promote has left, because they await a signal
	Suspended int           `json:"suspended,omitempty"` // those of Done that were suspended jobs
	Failures  []failureJSON `json:"failures"`
	Complete  bool          `json:"complete"`
}

type failureJSON struct {
	Seq       uint64 `json:"seq,string"`
	MessageID string `json:"message_id"`
	Type      string `json:"type"`
	Message   string `json:"message"`
}

// actionError is the error that ended an action early, together with what the action had done until then.
type actionError struct {
	error
	result *resultJSON
}

func (e *actionError) Unwrap() error { return e.error }

// respond returns j as the response, or attaches it to the error that ended the action.
func (j *resultJSON) respond(err error) (any, error) {
	if j.Failures == nil {
		j.Failures = []failureJSON{}
	}
	if err != nil {
		j.Complete = false
		return nil, &actionError{err, j}
	}
	return j, nil
}

// skipUnseen counts the selected messages that a finished action has not found. They have left the queue, or no longer pass the filter.
func (j *resultJSON) skipUnseen(f *filter) {
	if f.selected != nil {
		unseen := f.selected.size()
		j.Matched += unseen
		j.Skipped += unseen
	}
}

// actionFilter reads the parameters that all actions share. If the action applies only to some states, it narrows the filter to those, and
// rejects a request for others.
func (s *server) actionFilter(r *request, states ...bourse.State) (f *filter, limit int, err error) {
	limit = r.number("limit", math.MaxInt, 1, math.MaxInt32)
	selected, err := r.selection()
	r.reject(err)
	f, err = s.newFilter(r)
	if err != nil {
		return nil, 0, err
	}
	f.visited = newSelection()
	f.selected = selected
	f.narrows = f.narrows || selected != nil
	for _, state := range f.states {
		if len(states) > 0 && !slices.Contains(states, state) {
			return nil, 0, apierror.Invalid("state", "is %v, but this action is for messages in the states %v", state, states)
		}
	}
	if len(f.states) == 0 {
		f.states = states
	}
	return f, limit, nil
}

func (s *server) cancelMatching(r *request) (any, error) {
	return s.removeMatching(r, "cancel", s.b.Cancel)
}

func (s *server) abortMatching(r *request) (any, error) {
	return s.removeMatching(r, "abort", s.b.AbortMessage)
}

func (s *server) removeMatching(r *request, verb string, remove messageChange) (any, error) {
	all := r.flag("all")
	f, limit, err := s.actionFilter(r)
	if err != nil {
		return nil, err
	}
	if !f.narrows && !all {
		return nil, apierror.Invalid("all", "must be true to %s without a filter, or with a filter that matches every message", verb)
	}
	return s.changeMatching(r, f, limit, bulkChange{apply: remove})
}

func (s *server) promoteMatching(r *request) (any, error) {
	f, limit, err := s.actionFilter(r, bourse.StateDelayed)
	if err != nil {
		return nil, err
	}
	return s.changeMatching(r, f, limit, bulkChange{apply: s.b.Promote, leavesAwaiting: true})
}

// messageChange is Broker.Cancel, Broker.AbortMessage or Broker.Promote.
type messageChange func(context.Context, bourse.Locator) error

// bulkChange is what an action does to each message that matches.
type bulkChange struct {
	apply messageChange
	// leavesAwaiting says that apply refuses a job that awaits a signal, with ErrPrecondition.
	leavesAwaiting bool
}

// changeOutcome is the result of bulkChange.apply for one message.
type changeOutcome struct {
	err       error
	suspended bool // when it was read
}

// actionWindow is the number of concurrent changes, which lets them share fsyncs of the log.
const actionWindow = 256

// changeMatching applies change to the matching messages, until limit of them are changed. requestTimeout does not apply: it runs for as
// long as the client waits.
func (s *server) changeMatching(r *request, f *filter, limit int, change bulkChange) (any, error) {
	return s.inPasses(r, f, func(j *resultJSON) error { return s.changeInOnePass(r, f, limit, change, j) })
}

func (s *server) changeInOnePass(r *request, f *filter, limit int, change bulkChange, j *resultJSON) error {
	var (
		ctx      = r.Context()
		outcomes = make(chan changeOutcome, actionWindow) // each change sends one result
		running  int
		failed   error
	)
	settle := func() {
		running--
		outcome := <-outcomes
		switch err := outcome.err; {
		case err == nil:
			j.Done++
			if outcome.suspended {
				j.Suspended++
			}
		case errors.Is(err, bourse.ErrUnknownOutcome):
			failed = err
		case errors.Is(err, bourse.ErrNotFound), errors.Is(err, bourse.ErrNotWaiting): // A consumer took the message first.
			j.Skipped++
		case change.leavesAwaiting && errors.Is(err, bourse.ErrPrecondition): // Its wait began after it was read.
			j.Awaiting++
		default:
			j.Failed++
			failed = cmp.Or(failed, err)
		}
	}
	for m, err := range s.b.Browse(f.narrow(ctx), r.name, bourse.BrowseOptions{States: f.states, Since: f.since}) {
		if m == nil {
			failed = cmp.Or(failed, err)
			break
		}
		if f.exhausted() {
			break
		}
		if !f.visit(m, err == nil) {
			continue
		}
		for running == actionWindow || running > 0 && j.Done+running >= limit {
			settle()
		}
		if failed != nil || j.Done == limit {
			j.Complete = false
			break
		}
		j.Matched++
		if change.leavesAwaiting && awaitsSignal(m) { // The refusal would cost a write to the log.
			j.Awaiting++
			continue
		}
		running++
		l, suspended := m.Locator, isSuspended(m)
		// The goroutine ends with its change, and settle waits for it.
		go func() { outcomes <- changeOutcome{err: change.apply(ctx, l), suspended: suspended} }()
	}
	for running > 0 {
		settle()
	}
	return failed
}

// orphanParams say whether a replay moves orphans. skip_orphans states the default.
const orphanParams = "run_orphans skip_orphans"

func (r *request) runsOrphans() bool {
	run, skip := r.flag("run_orphans"), r.flag("skip_orphans")
	if run && skip {
		r.reject(apierror.Invalid("run_orphans", "cannot be combined with skip_orphans"))
	}
	return run
}

func (s *server) replayMatching(r *request) (any, error) {
	opts := bourse.ReplayOptions{Rate: r.number("rate", 0, 1, bourse.MaxRate), RunOrphans: r.runsOrphans()}
	f, limit, err := s.actionFilter(r, bourse.StateReady, bourse.StateDelayed)
	if err != nil {
		return nil, err
	}
	f.readableOnly = true
	unreadable := 0 // Replay counts unreadable messages as failed in every pass, without calling the filter.
	return s.inPasses(r, f, func(j *resultJSON) error {
		chosen, room := 0, limit-j.Done
		opts.Limit = room
		opts.Filter = func(m *bourse.Browsed) bool {
			if !f.visit(m, true) {
				return false
			}
			chosen++
			return room > 0 // Replay takes a Limit of 0 for no limit.
		}
		done, err := s.b.Replay(f.narrow(r.Context()), r.name, opts)
		pass := replayedToJSON(done)
		repeated := min(unreadable, max(0, pass.Matched-chosen))
		unreadable = max(unreadable, pass.Matched-chosen)
		pass.Matched -= repeated
		pass.Failed -= repeated
		if err != nil {
			pass.Matched = max(pass.Matched, chosen)
		}
		j.add(pass)
		j.Complete = done.Moved < room || chosen <= pass.Matched // Replay filters one more message before it stops at the limit.
		return err
	})
}

// maxFailures is how many failures a result lists.
const maxFailures = 100

// add adds the result of one pass.
func (j *resultJSON) add(pass *resultJSON) {
	j.Matched += pass.Matched
	j.Done += pass.Done
	j.Skipped += pass.Skipped
	j.Failed += pass.Failed
	j.Orphans += pass.Orphans
	earlier := j.Failures
	for _, f := range pass.Failures {
		if len(j.Failures) < maxFailures && !slices.Contains(earlier, f) {
			j.Failures = append(j.Failures, f)
		}
	}
}

func replayedToJSON(done bourse.Replayed) *resultJSON {
	j := &resultJSON{Done: done.Moved, Skipped: done.Skipped, Failed: done.Failed, Orphans: done.Orphans}
	j.Matched = j.Done + j.Skipped + j.Failed + j.Orphans
	for _, f := range done.Failures {
		e := apierror.From(f.Err)
		j.Failures = append(j.Failures, failureJSON{f.Seq, f.ID, e.Type, e.Message})
	}
	return j
}

// changeMessage calls change for the message in the path.
func (r *request) changeMessage(change messageChange) (any, error) {
	l := r.locator("ref", r.ref)
	if err := r.checkNoBody(); err != nil {
		return nil, err
	}
	return nil, change(r.ctx, l)
}

func (s *server) cancelMessage(r *request) (any, error) { return r.changeMessage(s.b.Cancel) }

func (s *server) abortMessage(r *request) (any, error) { return r.changeMessage(s.b.AbortMessage) }

func (s *server) promoteMessage(r *request) (any, error) { return r.changeMessage(s.b.Promote) }

func (s *server) replayMessage(r *request) (any, error) {
	runOrphans := r.runsOrphans()
	r.reject(r.checkNoBody())
	m, err := s.peek(r.ctx, r)
	switch {
	case errors.Is(err, bourse.ErrNotFound):
		return nil, fmt.Errorf("%w; if the job has finished, enqueue it again", err)
	case err != nil:
		return nil, err
	case m.State != bourse.StateReady && m.State != bourse.StateDelayed:
		return nil, apierror.New("not_waiting", "message %d is %v, but only ready or delayed messages can be replayed", m.Seq, m.State)
	case len(m.Deaths) == 0:
		return nil, apierror.New("not_dead",
			"message %d is not a dead letter, so there is no source queue to replay it to; promote runs a delayed job now", m.Seq)
	}
	done, err := s.b.Replay(r.ctx, r.name, bourse.ReplayOptions{Only: m.Locator, RunOrphans: runOrphans})
	j := replayedToJSON(done)
	j.Complete = true
	if err == nil && len(done.Failures) > 0 {
		err = done.Failures[0].Err
	} else if err == nil && done.Moved+done.Orphans == 0 {
		err = apierror.New("not_waiting", "message %d was delivered or removed in the meantime", m.Seq)
	}
	return j.respond(err)
}

// editJSON has the fields of a message that can be changed.
type editJSON struct {
	Body        *string           `json:"body" size:"request"`
	BodyBase64  *string           `json:"body_base64" size:"request"`
	Headers     map[string]any    `json:"headers"`
	HeaderTypes map[string]string `json:"header_types"`
	Timestamp   *apijson.Time     `json:"timestamp"`
	Priority    *uint8            `json:"priority"`
	Expected    expectedJSON      `json:"expected"`
}

// expectedJSON is the content on which an edit is based. Only the parts that are given are compared.
type expectedJSON struct {
	BodyBase64  *string           `json:"body_base64" size:"request"`
	Headers     map[string]any    `json:"headers"`
	HeaderTypes map[string]string `json:"header_types"`
}

// check refuses an edit that would overwrite the change of somebody else.
func (j *expectedJSON) check(m *bourse.Message) error {
	body, wrongBody := apijson.DecodeBody(nil, j.BodyBase64)
	headers, wrongHeaders := apijson.DecodeHeaders(j.Headers, j.HeaderTypes)
	if err := cmp.Or(wrongBody, wrongHeaders); err != nil {
		return apierror.Invalid("expected", "is malformed: %v", err)
	}
	have, haveTypes := apijson.EncodeHeaders(m.Headers) // In this form the values are comparable, NaN and times included.
	want, wantTypes := apijson.EncodeHeaders(headers)
	sameHeaders := maps.Equal(have, want) && maps.Equal(haveTypes, wantTypes)
	if j.BodyBase64 != nil && !bytes.Equal(m.Body, body) || j.Headers != nil && !sameHeaders {
		return &apierror.Error{Type: "precondition", Field: "expected", Message: "the message does not have the expected content"}
	}
	return nil
}

func (s *server) editMessage(r *request) (any, error) {
	var j editJSON
	l := r.locator("ref", r.ref)
	nulls, err := r.decodeRequired(apijson.MaxMessageRequestBytes, &j, `{"body": "hello"}`)
	r.reject(err)
	hasBody := j.Body != nil || j.BodyBase64 != nil
	for _, field := range nulls { // null could mean "keep" or "remove", and a wrong guess would destroy content
		if field == "headers" || field == "timestamp" || !hasBody && strings.HasPrefix(field, "body") {
			r.reject(apierror.Invalid(field, `is null: leave a field out to keep it; "body": "" and "headers": {} remove the content`))
		}
	}
	body, err := apijson.DecodeBody(j.Body, j.BodyBase64)
	r.reject(err)
	headers, err := apijson.DecodeHeaders(j.Headers, j.HeaderTypes)
	r.reject(err)
	switch content := hasBody || j.Headers != nil || j.Timestamp != nil; {
	case r.paramErr != nil:
		return nil, r.paramErr
	case j.Priority != nil && content: // These would be two commands, and one of them might fail.
		return nil, apierror.Invalid("priority", "cannot be changed together with the content; send two requests")
	case j.Priority != nil && (j.Expected.BodyBase64 != nil || j.Expected.Headers != nil):
		return nil, apierror.Invalid("expected", "applies only to a change of the content")
	case j.Priority != nil:
		return nil, s.b.SetPriority(r.ctx, l, *j.Priority)
	case !content:
		return nil, apierror.Invalid("request", "changes nothing: want body, body_base64, headers, timestamp or priority")
	}
	return nil, s.b.Edit(r.ctx, l, func(m *bourse.Message) error {
		if err := j.Expected.check(m); err != nil {
			return err
		}
		if hasBody {
			m.Body = body
		}
		if j.Headers != nil {
			m.Headers = headers
		}
		if j.Timestamp != nil {
			m.Timestamp = time.Time(*j.Timestamp)
		}
		return nil
	})
}
