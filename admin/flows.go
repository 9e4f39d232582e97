package admin

import (
	"context"
	"slices"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/admin/internal/apierror"
	"github.com/boursemq/bourse/admin/internal/apijson"
	"github.com/boursemq/bourse/flow"
)

// flowJSON is a flow.Status.
type flowJSON struct {
	ID       string       `json:"id"`
	Name     string       `json:"name,omitempty"`
	State    string       `json:"state"`
	OnDead   string       `json:"on_dead"`
	Open     bool         `json:"open,omitempty"`
	Stopping bool         `json:"stopping,omitempty"`
	Counts   flow.Counts  `json:"counts"`
	Queues   []string     `json:"queues"`
	Started  apijson.Time `json:"started"`
	Ended    apijson.Time `json:"ended,omitzero"`
	Expires  apijson.Time `json:"expires,omitzero"`

	Forgotten        int      `json:"forgotten,omitempty"`
	DeadLetterQueues []string `json:"dead_letter_queues,omitempty"` // set only for a single flow that has dead steps

	Outcome     flow.State     `json:"outcome,omitempty"`
	Reason      reasonJSON     `json:"reason,omitzero"`
	Attention   flow.Attention `json:"attention,omitempty"`
	Recoverable bool           `json:"recoverable,omitempty"`
	Resumed     int            `json:"resumed,omitempty"`
	OnFailure   bool           `json:"on_failure,omitempty"`
	Timeout     apijson.Millis `json:"timeout_ms,omitempty"`
	Deadline    apijson.Time   `json:"deadline,omitzero"`
}

// reasonJSON is a flow.Reason. The step has the exact bytes of the error.
type reasonJSON struct {
	Cause flow.Cause `json:"cause"`
	Step  string     `json:"step,omitempty"`
	Text  string     `json:"text"`
}

func flowToJSON(s *flow.Status) *flowJSON {
	return &flowJSON{
		ID: s.ID, Name: s.Name, State: string(s.State), OnDead: s.OnDead.String(), Open: s.Open, Stopping: s.Stopping, Counts: s.Counts,
		Queues: append([]string{}, s.Queues...), Started: apijson.Time(s.Started), Ended: apijson.Time(s.Ended),
		Expires:   apijson.Time(s.Expires),
		Forgotten: s.Forgotten,
		Outcome:   s.Outcome, Reason: reasonJSON{Cause: s.Reason.Cause, Step: s.Reason.Step, Text: s.Reason.Text}, Attention: s.Attention,
		Recoverable: s.Recoverable, Resumed: s.Resumed, OnFailure: s.OnFailure, Timeout: apijson.Millis(s.Timeout),
		Deadline: apijson.Time(s.Deadline),
	}
}

// stepJSON is a flow.StepStatus. Its result is a string, as that of a job is.
type stepJSON struct {
	Name      string   `json:"name"`
	State     string   `json:"state"`
	Kind      string   `json:"kind,omitempty"`
	Queue     string   `json:"queue,omitempty"`
	MessageID string   `json:"message_id"`
	After     []string `json:"after,omitempty"`
	AddedBy   string   `json:"added_by,omitempty"`
	Order     int      `json:"order,omitempty"`
	Callback  bool     `json:"callback,omitempty"`

	OnDead   *flow.Policy `json:"on_dead,omitempty"`
	Optional bool         `json:"optional,omitempty"`
	Effect   flow.Effect  `json:"effect,omitempty"`

	Note          string `json:"note,omitempty"`
	NoteBase64    string `json:"note_base64,omitempty"`
	Result        string `json:"result,omitempty"`
	ResultBase64  string `json:"result_base64,omitempty"`
	ResultDropped bool   `json:"result_dropped,omitempty"`

	Activity activityJSON `json:"activity,omitzero"`
}

// activityJSON is a flow.Activity.
type activityJSON struct {
	State           flow.JobState `json:"state"`
	Attempts        int           `json:"attempts"`
	LastError       string        `json:"last_error,omitempty"`
	LastErrorBase64 string        `json:"last_error_base64,omitempty"`
	Due             apijson.Time  `json:"due,omitzero"`
	NoConsumer      bool          `json:"no_consumer,omitempty"`
	Paused          bool          `json:"paused,omitempty"`
	GroupPaused     bool          `json:"group_paused,omitempty"`
}

func activityToJSON(a *flow.Activity) activityJSON {
	j := activityJSON{
		State: a.State, Attempts: a.Attempts, Due: apijson.Time(a.Due), NoConsumer: a.NoConsumer, Paused: a.Paused,
		GroupPaused: a.GroupPaused,
	}
	j.LastError, j.LastErrorBase64 = apijson.TextOrBase64([]byte(a.LastError))
	return j
}

// isOptional reports whether the flow can succeed without s.
func isOptional(s *flow.StepStatus) bool { return s.OnDead != nil && *s.OnDead == flow.Continue }

func stepToJSON(s *flow.StepStatus) *stepJSON {
	j := &stepJSON{
		Name: s.Name, State: string(s.State), Kind: s.Kind, Queue: s.Queue, MessageID: s.JobID, After: s.After, AddedBy: s.AddedBy,
		Order: s.Order, Callback: s.Callback, ResultDropped: s.ResultDropped,
		Activity: activityToJSON(&s.Activity), OnDead: s.OnDead, Optional: isOptional(s), Effect: s.Effect,
	}
	j.Note, j.NoteBase64 = apijson.TextOrBase64([]byte(s.Note))
	j.Result, j.ResultBase64 = apijson.TextOrBase64(s.Result)
	return j
}

func (s *server) listFlows(r *request) (any, error) {
	opts := flow.ListOptions{
		State: flow.State(r.single("state")), Name: r.single("name"), NeedsAttention: r.flag("attention"), After: r.single("after"),
	}
	if r.paramErr != nil {
		return nil, r.paramErr
	}
	page, err := flow.List(r.ctx, s.b, opts)
	list := make([]*flowJSON, len(page.Flows))
	for i := range page.Flows {
		list[i] = flowToJSON(&page.Flows[i])
	}
	return struct {
		Flows []*flowJSON `json:"flows"`
		Next  string      `json:"next,omitempty"`
	}{list, page.Next}, err
}

func (s *server) getFlow(r *request) (any, error) {
	timeout := r.waitParam()
	if r.paramErr != nil {
		return nil, r.paramErr
	}
	var status flow.Status
	ended, err := s.waitAtMost(r, timeout, func(ctx context.Context) (err error) {
		status, err = flow.Wait(ctx, s.b, r.flow)
		return err
	})
	if !ended {
		status, err = flow.Get(r.ctx, s.b, r.flow)
	}
	j := flowToJSON(&status)
	if status.Counts.Dead > 0 || mayHaveDeadCallback(&status) {
		j.DeadLetterQueues = deadLetterQueuesOf(status.Queues, r.read.DeadLetterQueues())
	}
	return j, err
}

// mayHaveDeadCallback reports whether f may have a dead callback, which its counts leave out.
func mayHaveDeadCallback(f *flow.Status) bool {
	return f.Attention == flow.AttentionCompensation || f.Attention == flow.AttentionReplay || f.Attention == flow.AttentionRetry
}

// deadLetterQueuesOf returns the queues to which queues send their dead letters. all is the result of Broker.DeadLetterQueuesContext.
func deadLetterQueuesOf(queues []string, all map[string][]string) (found []string) {
	routed := map[string]bool{}
	for _, queue := range queues {
		routed[queue] = false
	}
	for target, sources := range all {
		for _, source := range sources {
			if _, ours := routed[source]; ours {
				routed[source] = true
				found = append(found, target)
			}
		}
	}
	if slices.ContainsFunc(queues, func(queue string) bool { return !routed[queue] }) {
		found = append(found, bourse.ParkingQueue)
	}
	slices.Sort(found)
	return slices.Compact(found)
}

func (s *server) listSteps(r *request) (any, error) {
	opts := flow.StepOptions{
		State: flow.StepState(r.single("state")), Names: r.query["step"], AddedBy: r.single("added_by"), After: r.single("after"),
	}
	if slices.Contains(opts.Names, "") {
		r.reject(apierror.Invalid("step", "is empty"))
	}
	if r.paramErr != nil {
		return nil, r.paramErr
	}
	page, err := flow.Steps(r.ctx, s.b, r.flow, opts)
	list := make([]*stepJSON, len(page.Steps))
	for i := range page.Steps {
		list[i] = stepToJSON(&page.Steps[i])
	}
	return struct {
		Steps []*stepJSON `json:"steps"`
		Next  string      `json:"next,omitempty"`
	}{list, page.Next}, err
}

func (s *server) cancelFlow(r *request) (any, error) {
	if err := r.checkNoBody(); err != nil {
		return nil, err
	}
	return nil, flow.Cancel(r.ctx, s.b, r.flow)
}

func (s *server) retryFlow(r *request) (any, error) {
	if err := r.checkNoBody(); err != nil {
		return nil, err
	}
	return nil, flow.Retry(r.ctx, s.b, r.flow)
}

func (s *server) skipStep(r *request) (any, error) {
	step := r.single("step")
	if step == "" {
		r.reject(apierror.Invalid("step", "is missing, want the name of the step to skip"))
	}
	if err := r.checkNoBody(); err != nil {
		return nil, err
	}
	return nil, flow.Skip(r.ctx, s.b, r.flow, step)
}
