package bourse

import "github.com/boursemq/bourse/engine"

// Placement is an alias that only custom engines need.
//
// Deprecated: Use [engine.Placement].
type Placement = engine.Placement

// Log is an alias that only custom engines need.
//
// Deprecated: Use [engine.Log].
type Log = engine.Log

// Proposal is an alias that only custom engines need.
//
// Deprecated: Use [engine.Proposal].
type Proposal = engine.Proposal

// Ref is an alias that only custom engines need.
//
// Deprecated: Use [engine.Ref].
type Ref = engine.Ref

// Answer is an alias that only custom engines need.
//
// Deprecated: Use [engine.Answer].
type Answer = engine.Answer

// Entry is an alias that only custom engines need.
//
// Deprecated: Use [engine.Entry].
type Entry = engine.Entry

// Bodies is an alias that only custom engines need.
//
// Deprecated: Use [engine.Bodies].
type Bodies = engine.Bodies

// Machine is an alias that only custom engines need.
//
// Deprecated: Use [engine.Machine].
type Machine = engine.Machine

// These values of Placement are aliases that only custom engines need.
//
// Deprecated: Use [engine.OneShard] and [engine.ShardPerQueue].
const (
	OneShard      = engine.OneShard
	ShardPerQueue = engine.ShardPerQueue
)
