package bourse

import "time"

// Fairness protects the lower levels of a priority queue from starvation. The zero value is strict priority: a level is served only while
// all higher levels are empty. Both rules look at the head of each level, which is its oldest message or, with message groups, the first
// message of the next group in the rotation.
type Fairness struct {
	// LowerOneIn gives one in every LowerOneIn deliveries to the next lower non-empty level. Levels below that one gain nothing; use Aging
	// for them. The range is 2 to MaxLowerOneIn, and the default, 0, is off.
	LowerOneIn int
	// Aging raises a message by one level for each such period that it has been in the queue, including delays. Within a level the oldest
	// message goes first. After (Priorities-1-level) × Aging a message is at the highest level, where only older messages and the
	// deliveries of LowerOneIn precede it. The maximum is MaxDelay, and the default, 0, is off.
	Aging time.Duration
}

// MaxLowerOneIn is the maximum of Fairness.LowerOneIn.
const MaxLowerOneIn = 1_000_000
