package guard

import (
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
)

// Goal: a huge panic value cannot flood the log. Method: values at and above the limit go through Printed, as the panics of handlers do.

func TestPrintedClipsAHugeValue(t *testing.T) {
	const limitBytes = 4 << 10
	fits := strings.Repeat("x", limitBytes)
	require.Equal(t, fits, Printed(fits))

	got := Printed("decode: " + strings.Repeat("€", 10*limitBytes) + ": unexpected end")
	require.LessOrEqual(t, len(got), limitBytes)
	require.True(t, utf8.ValidString(got))
	require.Regexp(t, `^decode: €+ \.\.\. €+: unexpected end$`, got)
}
