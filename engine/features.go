package engine

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// Feature names a set of commands, snapshot formats or rules that all members of a cluster must know. Once every member supports a feature,
// the cluster enables it with a command in its metadata group. Names are stored and sent between nodes, so they never change.
type Feature string

// FeatureSafeDefaults adds the rules that keep default settings from losing a job or running it wrongly.
const FeatureSafeDefaults Feature = "safe_defaults"

// Features returns the features that this build of the broker supports, oldest first. Every cluster has those before FeatureSafeDefaults.
func Features() []Feature {
	return []Feature{
		"any_node", "job_rules", "clients", "delete_if", "workflows", "placement", "amqp", "timers", "flow_checks", "lookahead", "durable",
		"sessions", "amqp_parity", "named_nodes", "tenants", "tagged_state", "outages", "resilience", FeatureSafeDefaults,
	}
}

// ErrOldMember is matched by a *FeatureError.
var ErrOldMember = errors.New("bourse: a member of the cluster lacks a feature")

// FeatureError rejects a call that needs a feature which the cluster has not enabled. Nothing was changed. It matches ErrOldMember and
// wraps an *InvalidError.
type FeatureError struct {
	Field   string // what needs the feature, such as "Schedule.CatchUp"
	Feature Feature
	Members []uint64 // the nodes that block the feature
	Names   []string // what messages call each of Members; nil if that is unknown
}

func (e *FeatureError) Error() string { return e.Unwrap().Error() }

// Is reports whether target is ErrOldMember.
func (e *FeatureError) Is(target error) bool { return target == ErrOldMember }

// Unwrap returns the same error as an *InvalidError.
func (e *FeatureError) Unwrap() error {
	names := make([]string, len(e.Members))
	for i, id := range e.Members {
		names[i] = "node " + strconv.FormatUint(id, 10)
		if i < len(e.Names) {
			names[i] = "node " + e.Names[i]
		}
	}
	return &InvalidError{Field: e.Field, Reason: fmt.Sprintf(
		"needs the feature %s, which starts once all members run a release that has it, without Config.HoldFeatures (-hold-features); "+
			"holding features, not upgraded or not running: %s",
		e.Feature, strings.Join(names, ", "))}
}
