package backend

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCloneHeaders(t *testing.T) {
	h := map[string]any{"a": "text", "b": []byte("bytes"), "c": 1}
	c := CloneHeaders(h)
	require.Equal(t, h, c)
	h["a"] = "other"
	h["b"].([]byte)[0] = 'B'
	require.Equal(t, map[string]any{"a": "text", "b": []byte("bytes"), "c": 1}, c)
	require.Nil(t, CloneHeaders(nil))
}
