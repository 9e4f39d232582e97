package model

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Goal: a release without Message.Timeout reads a message that has one. Method: the bytes are those of a message with one more header.
func TestTimeoutIsStoredAsAHeader(t *testing.T) {
	require.Equal(t,
		AppendMessage(nil, &Message{Headers: map[string]any{"a": "b", "bourse.timeout": 1_000_000_000}}, MessageID{}, nil),
		AppendMessage(nil, &Message{Headers: map[string]any{"a": "b"}, Timeout: time.Second}, MessageID{}, nil))
}
