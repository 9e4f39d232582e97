package replicate

import (
	"log"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// Goal: importing this package does nothing to a program that it would not expect. Method: this test binary is such a program.

var logAtStart = struct {
	stderr bool
	flags  int
}{log.Writer() == os.Stderr, log.Flags()}

func TestStandardLoggerIsUntouched(t *testing.T) {
	if !logAtStart.stderr || logAtStart.flags != log.LstdFlags {
		t.Errorf("package log, through which the default logger of slog writes too, is set to %+v", logAtStart)
	}
}

func TestUnreadableWorkingDirectory(t *testing.T) {
	dir, err := os.MkdirTemp("", "bourse-test-") // unlike that of TempDir, its parent is open to other users
	require.NoError(t, err)
	defer os.Remove(dir)
	self, err := os.Open("/proc/self/exe")
	require.NoError(t, err)
	defer self.Close()
	child := exec.Command("sh", "-c", "chmod 0 . && exec /proc/self/fd/3 -test.run '^$'")
	child.Dir = dir
	child.ExtraFiles = []*os.File{self}
	if os.Geteuid() == 0 { // root may search every directory
		const nobody = 65534
		if err := os.Chown(dir, nobody, nobody); err != nil {
			t.Skip(err)
		}
		child.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
	}
	out, err := child.CombinedOutput()
	if !strings.Contains(string(out), "panic") {
		t.Skipf("the test binary cannot be started that way: %v\n%s", err, out)
	}
	if !strings.Contains(string(out), "start the program in another directory") {
		t.Errorf("no remedy in:\n%s", out)
	}
}
