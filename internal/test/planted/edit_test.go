//go:build ci || long

package planted

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

const sample = `package main

const two = 2

func double(n int) (result int) { return n * two }

func main() {
	print(double(5))
}
`

func writeSample(t *testing.T, text string) string {
	path := filepath.Join(t.TempDir(), "main.go")
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func TestOnlyTheChosenBugIsOn(t *testing.T) {
	s, err := readSource(writeSample(t, sample))
	require.NoError(t, err)
	require.NoError(t, s.plant("adds", Edit{Right: "n * two", Wrong: "n + two"}))
	require.NoError(t, s.plant("triples", Edit{Right: "two }", Wrong: "three }", Declarations: "const three = 3"}))
	require.NoError(t, s.plant("forgets", Edit{Right: "double(5)", Wrong: "5"}))
	program := filepath.Join(t.TempDir(), "sample.exe")
	out, err := exec.Command("go", "build", "-o", program, writeSample(t, s.withBugs())).CombinedOutput()
	require.NoError(t, err, "%s", out)
	for bug, want := range map[string]string{"": "10", "adds": "7", "triples": "15", "forgets": "5"} {
		t.Setenv(variable, bug)
		out, err := exec.Command(program).CombinedOutput()
		require.NoError(t, err)
		require.Equal(t, want, string(out), bug)
	}
}

func TestEditsThatDoNotFit(t *testing.T) {
	s, err := readSource(writeSample(t, sample))
	require.NoError(t, err)
	for want, edit := range map[string]Edit{
		"occurs 0 times":      {Right: "n * 2"},
		"occurs 2 times":      {Right: "two"},
		"changes nothing":     {Right: "5", Wrong: "5"},
		"not within the body": {Right: "= 2", Wrong: "= 3"},
		"does not parse":      {Right: "(5)", Wrong: "(5"},
	} {
		require.ErrorContains(t, s.plant("bug", edit), want)
	}
}
