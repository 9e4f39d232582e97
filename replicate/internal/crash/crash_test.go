package crash

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// The child calls Exit as Dragonboat would, under a recover.
func TestExitCannotBeRecovered(t *testing.T) {
	const asChild = "BOURSE_TEST_CRASH_CHILD"
	if os.Getenv(asChild) != "" {
		defer func() { _ = recover() }() // the parent sees whether this helps
		Exit(errors.New("the disk has failed"))
	}
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestExitCannotBeRecovered$")
	child.Env = append(os.Environ(), asChild+"=1")
	out, err := child.CombinedOutput()
	if err == nil || !strings.Contains(string(out), "panic: the disk has failed") {
		t.Fatalf("the child ended with %v, and printed:\n%s", err, out)
	}
}
