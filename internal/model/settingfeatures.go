package model

import (
	"slices"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/route"
)

// This file says which features a cluster needs for a declaration.

// FieldNeeding returns the name of a field of d that is set and needs the feature f, or "" if there is none.
func FieldNeeding(d Declaration, f engine.Feature) string {
	switch d := d.(type) {
	case Settings:
		return d.fieldNeeding(f)
	case route.Exchange:
		if f == engine.FeatureAMQP {
			return d.AMQPField()
		}
		if f == engine.FeatureAMQPParity {
			return d.HashOrDelayField()
		}
	case route.Binding:
		switch {
		case f == engine.FeatureAMQP && d.Note != "":
			return "Binding.Note"
		case f == engine.FeatureAMQPParity && d.WeightFactor != 0:
			return "Binding.WeightFactor"
		case f == engine.FeatureAMQPParity && route.IsVariant(d.Headers):
			return "Binding.Headers"
		}
	case Schedule:
		switch {
		case f == engine.FeatureTaggedState && d.SkipIfUnfinished:
			return "Schedule.SkipIfUnfinished"
		case f == engine.FeatureAMQP && d.Message.AMQPField() != "":
			return "Schedule." + d.Message.AMQPField()
		case f == engine.FeatureWorkflows && d.Message.MaxRetries != 0:
			return "Schedule.Message.MaxRetries"
		case f == engine.FeatureWorkflows && d.Message.Retry != nil:
			return "Schedule.Message.Retry"
		}
	}
	return ""
}

func (d Settings) fieldNeeding(f engine.Feature) string {
	if d.Name == ParkingQueue && f == engine.FeatureTaggedState { // Earlier releases cannot update it.
		return "Queue.Name"
	}
	for s := range allSettings {
		if s.Since != f || !s.isSet(&d) {
			continue
		}
		first := slices.IndexFunc(QueueSettings, func(part Setting) bool { return part.Outer() == s.Outer() })
		if QueueSettings[first].Since == f { // The whole struct came with the feature.
			return "Queue." + s.Outer()
		}
		return "Queue." + s.Name
	}
	if f == engine.FeatureWorkflows { // It added a value to an older setting.
		return d.Dedup.WorkflowField()
	}
	return ""
}
