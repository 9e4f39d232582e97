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

// NeedsWorkflows reports whether d has a setting that came with machine.RulesWorkflows.
func (d *Settings) NeedsWorkflows() bool { return d.hasJobLimits() || d.Dedup.NeedsWorkflows() }

// NeedsWorkflows is Settings.NeedsWorkflows for the fields of d.
func (d *Dedup) NeedsWorkflows() bool { return d.UntilStarted || d.OnDuplicate == DebounceWaiting }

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
