package bourse

import "time"

// Fairness gives the lower levels of a priority queue a share of the deliveries. The zero value is strict priority: a
// level is served only while all levels above it are empty.
//
// Both rules compare the first message of each level. That is the one that arrived first or, with groups, the first
// message of the group whose turn it is.
type Fairness struct {
	// LowerOneIn gives every LowerOneIn-th delivery of the queue to the next lower level that is not empty, whatever
	// waits above it. Levels further down get nothing by this rule; use Aging for them. 0 (default): off; else 2 to
	// MaxLowerOneIn.
	LowerOneIn int
	// Aging raises a message by one level, up to the highest, each time that it has been in the queue for this long,
	// delays included. Among messages that reach the same level the one that arrived first goes first.
	//
	// So the longest wait is limited: after (Priorities-1-level)*Aging a message is at the top, and only messages that
	// arrived before it, and the deliveries of LowerOneIn, still go first. 0 (default): off; at most MaxDelay.
	Aging time.Duration
}

// MaxLowerOneIn is the maximum of Fairness.LowerOneIn.
const MaxLowerOneIn = 1_000_000
