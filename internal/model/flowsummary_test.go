package model

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Goal: the labels of metrics keep their names, and a reason from a newer server has one too. Method: each value, and the next.
func TestFlowAttentionNames(t *testing.T) {
	for value, want := range []string{"", "compensation", "replay", "retry", "no_consumer", "other"} {
		require.Equal(t, want, FlowAttention(value).String())
	}
}
