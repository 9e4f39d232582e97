package replicate

// Goal: `go get` of this module raises no dependency of an application further than the modules that we import do. Method: the graph of
// requirements must have each version in go.mod a second time, unless this module imports that dependency itself.

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestNoIndirectRequirementIsRaised(t *testing.T) {
	file, err := os.ReadFile("go.mod")
	require.NoError(t, err)
	graph, err := exec.CommandContext(t.Context(), "go", "mod", "graph").Output()
	require.NoError(t, err)
	indirect := regexp.MustCompile(`(\S+) (v\S+) // indirect`).FindAllStringSubmatch(string(file), -1)
	require.NotEmpty(t, indirect)
	for _, m := range indirect {
		if version := m[1] + "@" + m[2]; strings.Count(string(graph), " "+version+"\n") < 2 {
			t.Errorf("only this module requires %s; if it fixes a vulnerability in a linked package, exempt it here", version)
		}
	}
}
