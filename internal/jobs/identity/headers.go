package identity

import (
	"maps"

	"github.com/boursemq/bourse/internal/model"
)

const (
	// RowHeader identifies the row of the outbox that a job comes from.
	RowHeader = "bourse.outbox"
	// copyHeader takes the place of model.FlowHeader in a copy of a step. The two names have the same length, so the copy stays valid.
	copyHeader = "bourse.copy"
	// endHeader has End.Resumed in the dead letter of an OnEnd, which can outlive its flow.
	endHeader = "bourse.flow.end"
)

var identifyingHeaders = [...]string{RowHeader, model.FlowHeader, model.FlowRunHeader, copyHeader, endHeader}

// IsStep reports whether m is a step of a flow, or the dead letter of one.
func IsStep(m *model.Message) bool {
	if m.ID == "" || model.RunOf(m.Headers) == 0 {
		return false
	}
	_, _, is := model.StepOf(m.ID, m.Headers)
	return is
}

// AsCopy returns the headers with which m is published. Only a flow makes steps, so a message that looks like one is a copy. It loses
// model.FlowHeader, and thereby the keys of the step. It keeps the run, and so its OnceKey.
func AsCopy(m *model.Message) map[string]any {
	if !IsStep(m) {
		return m.Headers
	}
	headers := maps.Clone(m.Headers)
	headers[copyHeader] = headers[model.FlowHeader]
	delete(headers, model.FlowHeader)
	delete(headers, endHeader)
	return headers
}

// IsCopy reports whether m was published as a copy of a step.
func IsCopy(m *model.Message) bool {
	_, _, isStep := model.StepOf(m.ID, m.Headers)
	return !isStep && m.Headers[copyHeader] != nil
}

// StepOrCopyOf is model.StepOf, but also returns the step that m is a copy of.
func StepOrCopyOf(m *model.Message) (flow, step string, ok bool) {
	if IsCopy(m) {
		return model.StepOf(m.ID, map[string]any{model.FlowHeader: m.Headers[copyHeader]})
	}
	return model.StepOf(m.ID, m.Headers)
}

// Keep returns headers, or a copy of them with those headers of from that identify a job. A change of its content must not make it another.
func Keep(headers, from map[string]any) map[string]any {
	kept := map[string]any{}
	for _, name := range identifyingHeaders {
		if value, has := from[name]; has {
			kept[name] = value
		}
	}
	if len(kept) == 0 {
		return headers
	}
	all := make(map[string]any, len(headers)+len(kept))
	maps.Copy(all, headers)
	maps.Copy(all, kept)
	return all
}

// Drop deletes the headers that identify a job, for a message that is to run as a new one.
func Drop(headers map[string]any) {
	for _, name := range identifyingHeaders {
		delete(headers, name)
	}
}
