package remote_test

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// A program that embeds a broker must not pay for this package in size, build time or attack surface.
func TestOtherProgramsDoNotLinkIt(t *testing.T) {
	linked := func(packages ...string) []string {
		out, err := exec.CommandContext(t.Context(), "go", append([]string{"list", "-deps"}, packages...)...).Output()
		require.NoError(t, err)
		return strings.Fields(string(out))
	}
	root := linked("..")
	require.Contains(t, root, "github.com/boursemq/bourse")
	assert.NotContains(t, root, "net")
	for _, path := range linked("../admin", "../boursetest", "../examples/jobqueue") {
		assert.NotContains(t, path, "bourse/remote")
	}
}
