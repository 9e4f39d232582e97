package model

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestKindIsTheHeaderAsText(t *testing.T) {
	for want, value := range map[string]any{"": nil, "text": "text", "bytes": []byte("bytes"), "7": int64(7)} {
		m := Message{Headers: map[string]any{KindHeader: value}}
		require.Equal(t, want, m.Kind())
	}
}
