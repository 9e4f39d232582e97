package engine

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// Feature names a set of commands, snapshot formats or rules that earlier releases cannot read. Once every member supports a feature, the
// cluster enables it with a command in its metadata group. Names are stored and sent between nodes, so they never change.
type Feature string

const (
	// FeatureAnyNode lets every node serve every call. It adds shared Raft groups, Reconcile, and the queue settings Status, Shards,
	// AtomicSet and Transient.
	FeatureAnyNode Feature = "any_node"
	// FeatureJobRules adds deduplication of generated ids, last errors, ReconcileOptions.Version, and the Rate refund for a job that no
	// handler has started. With it, an aborted job keeps blocking its message group, and Dedup, Inbox and Status keep their data while
	// they are disabled.
	FeatureJobRules Feature = "job_rules"
	// FeatureClients lets nodes serve clients in other processes (package remote): a publish that a client resends is stored once.
	FeatureClients Feature = "clients"
	// FeatureDeleteIf adds Broker.DeleteIf with conditions.
	FeatureDeleteIf Feature = "delete_if"
	// FeatureWorkflows adds package flow, retry settings and progress for single jobs, and the queue settings that came with them.
	FeatureWorkflows Feature = "workflows"
	// FeaturePlacement adds Queue.Replicas, and Raft groups that are stored on some of the nodes only.
	FeaturePlacement Feature = "placement"
	// FeatureAMQP adds what package amqp needs: properties and additional routing keys of messages, exclusive and cancelled
	// consumers, notes, the flags of exchanges, the queue settings that came with them, and DeleteIf for transient queues.
	FeatureAMQP Feature = "amqp"
	// FeatureTimers makes the timers that became due during downtime take effect in the order in which they were due.
	FeatureTimers Feature = "timers"
	// FeatureFlowChecks compares a repeated flow with the stored one, limits the memory of done steps, and keeps an outage from counting
	// against the time of an open batch.
	FeatureFlowChecks Feature = "flow_checks"
	// FeatureLookahead lets consumers take messages beyond their prefetch, for WorkOptions.AutoPrefetch.
	FeatureLookahead Feature = "lookahead"
	// FeatureDurable adds package durable, and what flows do after a failure: Retry, Skip, OnFailure and Timeout.
	FeatureDurable Feature = "durable"
	// FeatureSessions keeps the deliveries of a client of package remote when its server stops, or the client moves to another node.
	FeatureSessions Feature = "sessions"
	// FeatureAMQPParity adds the settings of exchanges and queues that complete RabbitMQ's behaviour, such as Exchange.HashHeader,
	// Exchange.Delayed and Queue.StrictLimits.
	FeatureAMQPParity Feature = "amqp_parity"
	// FeatureNamedNodes stores the names of nodes in the member table, so that an empty node can replace the member of its name. It also
	// covers the requests between nodes that came with it.
	FeatureNamedNodes Feature = "named_nodes"
	// FeatureTenants adds Broker.PauseGroup, Broker.SetGroupLimits and Queue.GroupMaxMessages.
	FeatureTenants Feature = "tenants"
	// FeatureTaggedState adds tagged queue settings and snapshot sections. With it, a message has the same size and holds its unique ID
	// however it has entered its queue, also as the step of a flow or by Broker.Replay. It also adds Queue.MaxCrashes,
	// Broker.Reschedule and the controls of schedules, and contains jobs that crash and workers that fail.
	FeatureTaggedState Feature = "tagged_state"
	// FeatureOutages keeps the time in which a cluster has no quorum from ending the leases of its nodes and their ack deadlines.
	FeatureOutages Feature = "outages"
	// FeatureResilience lets queues go on after faults that affect only a part of a cluster. A node that cannot reach the leader of a
	// queue loses its deliveries of that queue, and keeps its session. Jobs of an unknown kind come to rest, and exclusive
	// queues may live in the memory of their node.
	FeatureResilience Feature = "resilience"
	// FeatureSafeDefaults adds the rules that keep default settings from losing a job or running it wrongly.
	FeatureSafeDefaults Feature = "safe_defaults"
)

// Features returns the features that this build of the broker supports, oldest first.
func Features() []Feature {
	return []Feature{
		FeatureAnyNode, FeatureJobRules, FeatureClients, FeatureDeleteIf, FeatureWorkflows, FeaturePlacement, FeatureAMQP, FeatureTimers,
		FeatureFlowChecks, FeatureLookahead, FeatureDurable, FeatureSessions, FeatureAMQPParity, FeatureNamedNodes, FeatureTenants,
		FeatureTaggedState, FeatureOutages, FeatureResilience, FeatureSafeDefaults,
	}
}

// ErrOldMember is matched by a *FeatureError.
var ErrOldMember = errors.New("bourse: a member of the cluster lacks a feature")

// FeatureError rejects a call that needs a feature which the cluster has not enabled. Nothing was changed. It matches ErrOldMember and
// wraps an *InvalidError.
type FeatureError struct {
	Field   string // what needs the feature, such as "ReconcileOptions.Version"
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
