package errtext

// Goal: Short keeps the explanation of an error, and leaves valid input whole. Method: a table.

import (
	"fmt"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
)

func TestShort(t *testing.T) {
	name := strings.Repeat("\u00ad", 127) // each takes six bytes when it is quoted
	valid := fmt.Sprintf("bind %q to %q: %s", name, name, strings.Repeat("advice ", 200))
	require.Equal(t, valid, Short(valid))

	for _, unit := range []string{"x", "ü", "two words ", `{"a":1}`, `\"`, `"`, "\xff", "\n"} {
		huge := strings.Repeat(unit, 100_000)
		text := Short(fmt.Sprintf("step %q: its queue %q is too long", huge, huge))
		require.Less(t, len(text), 300, unit)
		require.Regexp(t, `^step ".* \.\.\. .*": its queue ".* \.\.\. .*" is too long$`, text)
		require.True(t, utf8.ValidString(text))

		text = Short(`open "` + huge + ": name too long")
		require.LessOrEqual(t, len(text), maxTextBytes, unit)
		require.Regexp(t, `(?s)^open .* name too long$`, text)
	}
}
