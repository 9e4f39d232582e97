package backend

import (
	"bytes"
	"slices"
	"strings"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/model"
)

// JobFilter selects jobs, as bourse.JobQuery describes it. Clients send it to servers, so the names of its fields must not change.
type JobFilter struct {
	States                   []JobState
	ID, Kind, GroupID, Error string
	Seq                      uint64
	Since, Until             model.Instant // wall-clock times; 0: none
	Args                     []string
	// Text is the search box of the web UI; see MatchesText.
	Text string
}

// The limits of a JobFilter.
const (
	maxFilterArgs  = 16
	maxFilterBytes = 1024
)

// Check returns an *InvalidError if f breaks a rule.
func (f *JobFilter) Check() error {
	for _, state := range f.States {
		if !slices.Contains(JobStates, state) {
			return engine.Invalid("JobQuery.States", "has %.64q, want some of %s", state, strings.Join(JobStates, ", "))
		}
	}
	for _, arg := range f.Args {
		if field, _, has := strings.Cut(arg, "="); !has || strings.TrimSpace(field) == "" || len(arg) > maxFilterBytes {
			return engine.Invalid("JobQuery.Args", "has %.64q, want a field and a value such as Customer=42, in at most %d bytes",
				arg, maxFilterBytes)
		}
	}
	switch {
	case len(f.Args) > maxFilterArgs || len(f.States) > maxFilterArgs:
		return engine.Invalid("JobQuery", "has more than %d Args or States", maxFilterArgs)
	case len(f.Error) > maxFilterBytes:
		return engine.Invalid("JobQuery.Error", "has %d bytes, the limit is %d", len(f.Error), maxFilterBytes)
	case len(f.Text) > maxFilterBytes:
		return engine.Invalid("q", "has %d bytes, the limit is %d", len(f.Text), maxFilterBytes)
	case f.Until != 0 && f.Until < f.Since:
		return engine.Invalid("JobQuery.Until", "is before Since")
	}
	return nil
}

// Wants reports whether f accepts one of the states.
func (f *JobFilter) Wants(states ...JobState) bool {
	return len(f.States) == 0 || slices.ContainsFunc(states, func(s JobState) bool { return slices.Contains(f.States, s) })
}

// Covers reports whether f accepts the time of the latest event of a job, or that of one of its attempts.
func (f *JobFilter) Covers(at model.Instant, attempts model.Attempts) bool {
	within := func(at model.Instant) bool { return at >= f.Since && (f.Until == 0 || at < f.Until) }
	for a := range attempts.All {
		if within(a.Changed()) {
			return true
		}
	}
	return within(at)
}

// MatchesMessage checks the fields that concern the message of a job.
func (f *JobFilter) MatchesMessage(m *model.Message) bool {
	return (f.ID == "" || f.ID == m.ID) && (f.Kind == "" || f.Kind == m.Kind()) && (f.GroupID == "" || f.GroupID == m.GroupID) &&
		f.matchesArgs(m.Body)
}

// MatchesError checks Error. The attempts of j must have their texts.
func (f *JobFilter) MatchesError(j *Job) bool {
	wanted := strings.ToLower(f.Error)
	for a := range j.Attempts.All {
		if text, _ := a.Error(); strings.Contains(strings.ToLower(text), wanted) {
			return true
		}
	}
	return strings.Contains(strings.ToLower(j.Error), wanted)
}

// MatchesText reports whether Text is the ID of j, or is in its kind, in one of its errors or in a value of its body. Case is ignored. The
// attempts of j must have their texts.
func (f *JobFilter) MatchesText(j *Job) bool {
	if f.Text == "" || strings.EqualFold(f.Text, j.Message.ID) {
		return true
	}
	finder := newTextFinder(f.Text)
	for a := range j.Attempts.All {
		if text, _ := a.Error(); finder.inString(text) {
			return true
		}
	}
	return finder.inString(j.Message.Kind()) || finder.inString(j.Error) || finder.inBody(j.Message.Body)
}

func splitArg(arg string) (field, value string) {
	field, value, _ = strings.Cut(arg, "=")
	value = strings.TrimSpace(value)
	if len(value) >= 2 && value[0] == '"' && value[len(value)-1] == '"' {
		value = value[1 : len(value)-1]
	}
	return strings.TrimSpace(field), value
}

func (f *JobFilter) matchesArgs(body []byte) bool {
	if len(f.Args) == 0 {
		return true
	}
	if bytes.IndexByte(body, '\\') < 0 { // without escapes, most bodies need no parsing
		for _, arg := range f.Args {
			if _, value := splitArg(arg); !bytes.Contains(body, plainNumber([]byte(value))) {
				return false
			}
		}
	}
	args := firstValue(body)
	return args != nil && !slices.ContainsFunc(f.Args, func(arg string) bool {
		field, value := splitArg(arg)
		return !hasArg(args, field, value)
	})
}
