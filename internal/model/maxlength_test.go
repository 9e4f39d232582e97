package model

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Goal: limits that contradict each other are refused, with the field and the cause. Method: one case for each rule.
func TestContradictoryLimitsAreRefused(t *testing.T) {
	for _, c := range []struct {
		field, cause string
		settings     Settings
	}{
		{"GroupMaxMessages", "negative", Settings{GroupMaxMessages: -1}},
		{"Overflow", "no DeadLetter.Exchange", Settings{MaxMessages: 1, Overflow: DeadLetterHead}},
		{"ZeroMessages", "without StrictLimits", Settings{ZeroMessages: true}},
		{"ZeroBytes", "without StrictLimits", Settings{ZeroBytes: true}},
		{"DeadLetterRefused", "without StrictLimits", Settings{DeadLetterRefused: true}},
		{"ZeroMessages", "with MaxMessages", Settings{StrictLimits: true, ZeroMessages: true, MaxMessages: 1}},
		{"ZeroBytes", "with MaxBytes", Settings{StrictLimits: true, ZeroBytes: true, MaxBytes: 1}},
		{"StrictLimits", "is Block", Settings{StrictLimits: true, MaxMessages: 1, Overflow: Block}},
		{"DeadLetterRefused", "is DropHead", Settings{StrictLimits: true, DeadLetterRefused: true, MaxMessages: 1, Overflow: DropHead}},
		{"QuorumPriorities", "other than 2", Settings{QuorumPriorities: true, Priorities: 3}},
	} {
		c.settings.Name = "q"
		err := c.settings.Validate()
		require.NotNil(t, err, "%s: %s", c.field, c.cause)
		require.ErrorContains(t, err, "Queue."+c.field)
		require.ErrorContains(t, err, c.cause)
	}
}
