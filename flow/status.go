package flow

import (
	"context"
	"encoding/json"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/backend"
	"github.com/boursemq/bourse/internal/clock"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/model"
)

// State is the state of a flow.
type State string

// The states of a flow. All but Running are final, unless Retry or Skip continues a flow that has failed.
const (
	Running   State = "running"   // also while it waits for a replay, see Counts.Dead
	Done      State = "done"      // all steps and callbacks have succeeded
	Failed    State = "failed"    // a step or a callback is dead or was removed
	Cancelled State = "cancelled" // by Cancel, or after Flow.Timeout or OpenTimeout
)

var states = []State{model.FlowRunning: Running, model.FlowDone: Done, model.FlowFailed: Failed, model.FlowCancelled: Cancelled}

// StepState is the state of a step.
type StepState string

// The states of a step.
const (
	StepWaiting   StepState = "waiting"   // for other steps
	StepActive    StepState = "active"    // released: it is in its queue, running or waiting for a retry
	StepDone      StepState = "done"      // acked
	StepDead      StepState = "dead"      // dead-lettered; with WaitForReplay it becomes active again when it is replayed
	StepCancelled StepState = "cancelled" // with its flow, or removed from its queue
	StepSkipped   StepState = "skipped"   // given up by Skip, or a callback for another outcome
)

var stepStates = []StepState{
	model.StepWaiting: StepWaiting, model.StepReleased: StepActive, model.StepDead: StepDead, model.StepReplayed: StepActive,
	model.StepDone: StepDone, model.StepFailed: StepDead, model.StepCancelled: StepCancelled, model.StepSkipped: StepSkipped,
}

// Status is a snapshot of a flow. It can be marshalled to JSON as it is.
type Status struct {
	ID       string `json:"id"`
	Name     string `json:"name,omitzero"`
	State    State  `json:"state"`
	OnDead   Policy `json:"on_dead"`
	Open     bool   `json:"open,omitzero"`     // more steps are expected, from an unclosed Batch or an interrupted Start
	Stopping bool   `json:"stopping,omitzero"` // its steps are being cancelled
	Counts   Counts `json:"counts"`
	// Forgotten counts the done steps that Steps no longer lists, and whose results are gone; see MaxDoneBytes. Counts includes them.
	// A repeat of a Batch that has forgotten steps fails with bourse.ErrPrecondition.
	Forgotten int       `json:"forgotten,omitzero"`
	Queues    []string  `json:"queues,omitzero"` // the existing queues of its steps, sorted
	Started   time.Time `json:"started"`
	Ended     time.Time `json:"ended,omitzero"`
	Expires   time.Time `json:"expires,omitzero"` // when its retention is over

	// Outcome is the State in which the flow is ending or has ended, and "" until that is decided. OnEnd reads it, since State is still
	// Running then. A callback that fails can still turn Done into Failed.
	Outcome  State     `json:"outcome,omitzero"`
	Reason   Reason    `json:"reason,omitzero"`   // set from the first failure on, and by a cancel
	Deadline time.Time `json:"deadline,omitzero"` // when Flow.Timeout passes, while that can still happen
	Resumed  int       `json:"resumed,omitzero"`  // how often Retry and Skip have continued it
	// Recoverable is false if Retry and Skip are refused for good: OnFailure was released, or the flow was cancelled, has dropped its jobs,
	// or is stored in a format that keeps no jobs. It is false too once the flow is Done.
	Recoverable bool `json:"recoverable,omitzero"`

	Timeout   time.Duration `json:"timeout,omitzero"`    // Flow.Timeout
	OnFailure bool          `json:"on_failure,omitzero"` // it has that callback
	Attention Attention     `json:"attention,omitzero"`  // why it needs an operator; "": it does not
}

// Attention is why a flow needs an operator. Of several reasons a flow has the first in this list.
type Attention string

// The reasons for attention.
const (
	// AttentionCompensation means that OnFailure is dead or was removed, so the work of the flow is not undone.
	AttentionCompensation Attention = "compensation"
	// AttentionReplay means that the flow waits for the replay of a dead step or callback.
	AttentionReplay Attention = "replay"
	// AttentionRetry means that the flow has ended as Failed, and is Recoverable. Retry or Skip continues it, and Cancel gives it up.
	AttentionRetry Attention = "retry"
	// AttentionNoConsumer means that the flow has an active step in a queue or shard that has ready messages and no consumer, and is not
	// paused. Only List reports it; for one flow, see Activity.NoConsumer.
	AttentionNoConsumer Attention = "no_consumer"
)

// Counts counts the steps of a flow by StepState, without the callbacks.
type Counts struct {
	Total     int `json:"total"`
	Waiting   int `json:"waiting"`
	Active    int `json:"active"`
	Done      int `json:"done"`
	Dead      int `json:"dead"`
	Cancelled int `json:"cancelled"`
	Skipped   int `json:"skipped,omitzero"`
}

func statusOf(r *backend.FlowReport) Status {
	f := &r.Flow
	s := Status{
		ID: f.ID, Name: f.Name, State: states[min(int(f.State), len(states)-1)], OnDead: Policy(f.Policy), Open: f.Open,
		Forgotten: f.Forgotten,
		Stopping:  f.Stopping, Started: clock.WallTime(f.Began, r.Offset), Ended: clock.WallTime(f.Ended, r.Offset),
		Queues: slices.Compact(slices.DeleteFunc(slices.Sorted(slices.Values(r.Names)), func(name string) bool { return name == "" })),
	}
	if f.Ended != 0 {
		s.Expires = s.Ended.Add(f.Retention)
	}
	if outcome := max(f.Outcome, f.State); outcome != model.FlowRunning {
		s.Outcome = states[min(int(outcome), len(states)-1)]
	}
	s.Reason = reasonOf(f.Reason)
	s.Deadline = clock.WallTime(f.Deadline, r.Offset)
	s.Resumed = f.Resumed
	s.Recoverable = f.Recoverable && f.State != model.FlowDone
	s.Timeout = f.Timeout
	s.OnFailure = f.OnFailure
	s.Attention = Attention(f.Attention.String())
	c := &s.Counts
	of := map[StepState]*int{
		StepWaiting: &c.Waiting, StepActive: &c.Active, StepDone: &c.Done, StepDead: &c.Dead, StepCancelled: &c.Cancelled,
		StepSkipped: &c.Skipped,
	}
	for state, n := range f.Counts[:min(len(f.Counts), len(stepStates))] {
		*of[stepStates[state]] += n
		c.Total += n
	}
	return s
}

// Get returns the status of a flow. A final state is reported only once it is durable. The error is bourse.ErrNotFound if there is no such
// flow, or if its retention is over.
//
// In a cluster a step's end reaches its flow a few milliseconds after the ack, so the counts may lag by that much.
func Get(ctx context.Context, b *bourse.Broker, id string) (Status, error) {
	return get(ctx, b, backend.FlowQuery{ID: id})
}

// Wait blocks until a flow has ended, and returns its status as Get does. It does not poll, and works in any process or node. A flow that
// has failed or was cancelled is not an error: see Status.State.
func Wait(ctx context.Context, b *bourse.Broker, id string) (Status, error) {
	return get(ctx, b, backend.FlowQuery{ID: id, Wait: true})
}

func get(ctx context.Context, b *bourse.Broker, q backend.FlowQuery) (Status, error) {
	r, err := backend.PartsOf(b).Backend.Flow(ctx, q)
	if err != nil {
		return Status{}, errtext.Errorf("flow %.255q: %w", q.ID, err)
	}
	return statusOf(&r), nil
}

// ListOptions selects flows.
type ListOptions struct {
	State State  // "": all
	After string // the Next of the page before; "": the first page

	Name           string // only the flows with exactly this Flow.Name; "": all
	NeedsAttention bool   // only the flows with a Status.Attention
}

// maxFilterScans is how many times one call of List scans up to 8,192 flows for a name or for attention.
const maxFilterScans = 8

// Page is up to 256 flows, newest first.
type Page struct {
	Flows []Status `json:"flows"`
	Next  string   `json:"next,omitzero"` // "": this is the last page
}

// List returns a page of the flows that are running or retained. With Name or NeedsAttention one call searches at most 65,536 flows, so a
// page before the last can be empty.
func List(ctx context.Context, b *bourse.Broker, opts ListOptions) (Page, error) {
	page, q := Page{Flows: []Status{}}, backend.FlowsQuery{Name: opts.Name, Attention: opts.NeedsAttention}
	var err error
	q.States, err = maskOf("ListOptions.State", states, opts.State)
	if err == nil {
		q.Before, err = cursorOf("ListOptions.After", opts.After)
	}
	filtered := opts.Name != "" || opts.NeedsAttention
	for scans := 1; err == nil; scans++ {
		var found backend.FlowsPage
		found, err = backend.PartsOf(b).Backend.ListFlows(ctx, q)
		for i := range found.Flows {
			page.Flows = append(page.Flows, statusOf(&found.Flows[i]))
		}
		q.Before = found.Next
		if err == nil && (len(page.Flows) > 0 || found.Next == 0 || filtered && scans == maxFilterScans) {
			page.Next = textOf(found.Next)
			return page, nil
		}
	}
	return Page{}, errtext.Errorf("list flows: %w", err)
}

// maskOf returns a bit mask of the indexes at which all equals state.
func maskOf[S ~string](field string, all []S, state S) (mask uint8, err error) {
	for i, s := range all {
		if s == state {
			mask |= 1 << i
		}
	}
	if mask == 0 && state != "" {
		return 0, engine.Invalid(field, "is %.64q, want one of %q", state, slices.Compact(slices.Sorted(slices.Values(all))))
	}
	return mask, nil
}

func cursorOf(field, text string) (uint64, error) {
	n, err := strconv.ParseUint(text, 36, 64)
	if text != "" && (err != nil || n == 0) {
		return 0, engine.Invalid(field, "is %.64q, which is not the Next of a page", text)
	}
	return n, nil
}

func textOf(cursor uint64) string {
	if cursor == 0 {
		return ""
	}
	return strconv.FormatUint(cursor, 36)
}

// StepStatus is a snapshot of a step.
type StepStatus struct {
	Name    string    `json:"name"`
	State   StepState `json:"state"`
	Kind    string    `json:"kind,omitzero"`  // not kept for the jobs of a Batch
	Queue   string    `json:"queue,omitzero"` // "": it was deleted
	JobID   string    `json:"job_id"`         // for bourse.Broker.Status and Abort
	After   []string  `json:"after,omitzero"`
	AddedBy string    `json:"added_by,omitzero"` // the step that has added it, see Add
	// Order rises in the order in which the steps were stored, so a step follows those that it waits for. It is 0 in a Batch.
	Order int `json:"order,omitzero"`

	Note string `json:"note,omitzero"` // StepDead: the handler's error or the reason; StepCancelled: the reason, if there is a special one
	// Result is what the handler has set, see bourse.Delivery.SetResult. In JSON it is "result" if it is valid JSON, and otherwise
	// "result_base64".
	Result        []byte `json:"result_base64,omitzero"`
	ResultDropped bool   `json:"result_dropped,omitzero"` // see MaxResultBytes and MaxDoneBytes

	Effect   Effect  `json:"effect,omitzero"`
	Callback bool    `json:"callback,omitzero"` // it is OnSuccess, OnFailure or OnEnd
	OnDead   *Policy `json:"on_dead,omitzero"`  // nil: that of the flow

	Activity Activity `json:"activity,omitzero"` // StepActive: why it has not ended yet

	adds    bool
	partial bool // After lacks steps that were forgotten
}

// stepFields is StepStatus without its methods.
type stepFields StepStatus

type stepJSON struct {
	stepFields
	Value json.RawMessage `json:"result,omitzero"`
}

// MarshalJSON implements json.Marshaler.
func (s StepStatus) MarshalJSON() ([]byte, error) {
	j := stepJSON{stepFields: stepFields(s)}
	if json.Valid(s.Result) && utf8.Valid(s.Result) {
		j.Value = s.Result
		j.Result = nil
	}
	return json.Marshal(j)
}

// UnmarshalJSON is the inverse of MarshalJSON.
func (s *StepStatus) UnmarshalJSON(text []byte) error {
	var j stepJSON
	if err := json.Unmarshal(text, &j); err != nil {
		return err
	}
	*s = StepStatus(j.stepFields)
	if j.Value != nil {
		s.Result = j.Value
	}
	return nil
}

// StepOptions selects the steps of a flow.
type StepOptions struct {
	State   StepState // "": all
	Names   []string  // only these steps, in this order; at most MaxAfter; nil: all; empty: none
	AddedBy string    // if not "", only the steps that this step has added
	After   string    // the Next of the page before; "": the first page
}

// StepPage is up to 256 steps. The jobs of a Batch are listed in order, and named steps in no particular order; see StepStatus.Order.
type StepPage struct {
	Steps []StepStatus `json:"steps"`
	Next  string       `json:"next,omitzero"` // "": this is the last page
}

// Steps returns a page of the steps of a flow, including its callbacks. The error is bourse.ErrNotFound if there is no such flow.
func Steps(ctx context.Context, b *bourse.Broker, id string, opts StepOptions) (StepPage, error) {
	r, err := queryStepPage(ctx, b, backend.FlowQuery{ID: id, Activities: true}, opts)
	if err != nil {
		return StepPage{}, err
	}
	return pageOf(&r), nil
}

// stepReport reads steps without asking their queues, which keeps Result and Results at one lookup.
func stepReport(ctx context.Context, b *bourse.Broker, id string, opts StepOptions) (backend.FlowReport, error) {
	return queryStepPage(ctx, b, backend.FlowQuery{ID: id}, opts)
}

func queryStepPage(ctx context.Context, b *bourse.Broker, query backend.FlowQuery, opts StepOptions) (backend.FlowReport, error) {
	q := model.StepQuery{Names: opts.Names, Parent: opts.AddedBy}
	var err error
	q.States, err = maskOf("StepOptions.State", stepStates, opts.State)
	if err == nil {
		q.From, err = cursorOf("StepOptions.After", opts.After)
	}
	if len(opts.Names) > MaxAfter {
		err = engine.Invalid("StepOptions.Names", "has %d names, the limit is %d", len(opts.Names), MaxAfter)
	}
	if opts.Names == nil || len(opts.Names) > 0 { // in a query, no names stand for all steps
		query.Steps = &q
	} else {
		query.Activities = false
	}
	for err == nil {
		var r backend.FlowReport
		r, err = backend.PartsOf(b).Backend.Flow(ctx, query)
		q.From = r.Page.Next
		if err == nil && (len(r.Page.Steps) > 0 || q.From == 0) {
			return r, nil
		}
	}
	return backend.FlowReport{}, errtext.Errorf("steps of flow %.255q: %w", query.ID, err)
}

func pageOf(r *backend.FlowReport) StepPage {
	page := StepPage{Steps: make([]StepStatus, len(r.Page.Steps)), Next: textOf(r.Page.Next)}
	for i, s := range r.Page.Steps {
		step := StepStatus{
			Name: s.Name, State: stepStates[min(int(s.State), len(stepStates)-1)], Kind: s.Kind, JobID: model.StepID(r.Flow.ID, s.Name),
			After: s.After, AddedBy: s.Parent, Order: s.Order, adds: s.Adds, partial: s.Partial,
		}
		if at := slices.Index(r.Flow.Queues, s.Queue); at >= 0 && at < len(r.Names) {
			step.Queue = r.Names[at]
		}
		step.Callback = r.Flow.IsCallback(model.StepKeyOf(s.Name))
		step.Effect = effects[min(int(s.Outcome), len(effects)-1)]
		if s.OnDead != 0 {
			step.OnDead = new(Policy(s.OnDead.Or(0)))
		}
		if step.State == StepActive {
			step.Activity = activityOf(r, i)
		}
		if step.State != StepDone {
			step.Note = s.Text
		} else {
			step.Effect = EffectApplied
			step.ResultDropped = s.Dropped
			if s.Text != "" {
				step.Result = []byte(s.Text)
			}
		}
		page.Steps[i] = step
	}
	return page
}
