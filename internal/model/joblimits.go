package model

import (
	"strings"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/wire"
)

// This file validates and encodes the settings that came with machine.RulesWorkflows: Concurrency, GroupRate and BackoffFreesGroup.

func (d *Settings) validateJobLimits() *engine.InvalidError {
	if d.Concurrency < 0 || d.Concurrency > MaxConcurrency {
		return engine.Invalid("Queue.Concurrency", "is %d, want 0 (no limit) to %d", d.Concurrency, MaxConcurrency)
	}
	err := d.GroupRate.Validate()
	if err != nil {
		err.Field = "Queue.GroupRate" + strings.TrimPrefix(err.Field, "Queue.Rate")
	}
	return err
}

// WorkflowField returns the name of a setting that needs RulesWorkflows, or "" if d has none.
func (d *Settings) WorkflowField() string {
	if d.hasJobLimits() { // A snapshot asks for every queue, so most must not need the table.
		return d.fieldNeeding(engine.FeatureWorkflows)
	}
	return d.Dedup.WorkflowField()
}

// WorkflowField is Settings.WorkflowField for the fields of d.
func (d *Dedup) WorkflowField() string {
	switch {
	case d.UntilStarted:
		return "Queue.Dedup.UntilStarted"
	case d.OnDuplicate == DebounceWaiting:
		return "Queue.Dedup.OnDuplicate"
	}
	return ""
}

func (d *Settings) hasJobLimits() bool {
	return d.Concurrency != 0 || d.GroupRate != Rate{} || d.BackoffFreesGroup || d.Status.List
}

func (d *Settings) appendJobLimits(dst []byte) []byte {
	dst = d.GroupRate.appendTo(wire.AppendVarint(dst, int64(d.Concurrency)))
	return wire.AppendBool(wire.AppendBool(dst, d.BackoffFreesGroup), d.Status.List)
}

func (d *Settings) decodeJobLimits(r *wire.Reader) {
	d.Concurrency = r.Int()
	d.GroupRate = decodeRate(r)
	d.BackoffFreesGroup = r.Bool()
	d.Status.List = r.Bool()
}
