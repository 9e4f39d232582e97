package engine

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// Feature names commands, snapshot formats or rules that earlier releases cannot read. A cluster starts using a feature by a command in
// its metadata group, once every member has it. Names are stored and sent between nodes, so they never change.
type Feature string

const (
	// FeatureAnyNode lets every node take every call. It brings shared Raft groups, Reconcile, and the queue settings Status, Shards,
	// AtomicSet and Transient.
	FeatureAnyNode Feature = "any_node"
	// FeatureJobRules brings deduplication of generated ids, last errors, ReconcileOptions.Version and the Rate refund for a job that no
	// handler has started. An aborted job holds its group, and Dedup, Inbox and Status keep their memory while they are switched off.
	FeatureJobRules Feature = "job_rules"
)

// Features returns the features of the broker that is linked into this program, oldest first.
func Features() []Feature { return []Feature{FeatureAnyNode, FeatureJobRules} }

// Upgrader is a Member that knows the features of the other members. With any other Member the broker starts FeatureAnyNode only, as
// Member.Upgraded says. The methods may be called concurrently, and after Close.
type Upgrader interface {
	Member
	// Agree returns the features that the broker may start, because no member without them gets any more commands. It also begins that
	// agreement for the features that all members have now, so a later call may return more. It never returns fewer, and does not block.
	Agree() []Feature
	// Found is called before the first command of a new cluster. It returns when Agree includes the features that no member is known to
	// lack, or when it has given up. Members that have not started yet are assumed to have all features.
	Found(ctx context.Context)
	// Lacking returns the members that hold a feature back, in ascending order: they do not have it, or are down and cannot say.
	Lacking(Feature) []uint64
}

// Featured is a Machine that knows which features its log has started.
type Featured interface {
	// Features returns them as of the last Apply. It may be called at any time.
	Features() []Feature
}

// ErrOldMember is matched by a *FeatureError.
var ErrOldMember = errors.New("bourse: a member of the cluster lacks a feature")

// FeatureError refuses a call that needs a feature which the cluster has not started. Nothing was changed. It matches ErrOldMember, and
// wraps an *InvalidError.
type FeatureError struct {
	Field   string // what needs the feature, such as "ReconcileOptions.Version"
	Feature Feature
	Members []uint64 // the nodes that hold it back
}

func (e *FeatureError) Error() string { return e.Unwrap().Error() }

// Is reports whether target is ErrOldMember.
func (e *FeatureError) Is(target error) bool { return target == ErrOldMember }

// Unwrap returns the refusal as an *InvalidError.
func (e *FeatureError) Unwrap() error {
	names := make([]string, len(e.Members))
	for i, id := range e.Members {
		names[i] = "node " + strconv.FormatUint(id, 10)
	}
	return &InvalidError{Field: e.Field, Reason: fmt.Sprintf(
		"needs the feature %s, which starts once all members run a release that has it; not upgraded or not running: %s",
		e.Feature, strings.Join(names, ", "))}
}
