package logapi

import (
	"context"

	"github.com/boursemq/bourse/engine"
)

// Upgrader is a Member that knows which features the other members support. With any other Member the broker enables only FeatureAnyNode,
// based on Member.Upgraded. The methods may be called concurrently, and after Close.
type Upgrader interface {
	Member
	// Agree returns the features that the broker may enable, because members that lack them no longer receive commands. It also starts
	// the negotiation of features that all members now support, so a later call may return more, but never fewer. It does not block.
	Agree() []engine.Feature
	// Found is called when a cluster is founded, before its first command. It blocks until Agree includes every feature that no member is
	// known to lack, or until it gives up. Members that have not started yet are assumed to support all features.
	Found(ctx context.Context)
	// Lacking returns, in ascending order, the members that block a feature: they do not support it, hold it back, or are down.
	Lacking(engine.Feature) []uint64
}

// Featured is a Machine that knows which features its log has enabled.
type Featured interface {
	// Features returns the enabled features as of the last Apply. It may be called at any time.
	Features() []engine.Feature
}
