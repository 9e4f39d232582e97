package databases

import (
	_ "embed"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

//go:embed testdata/stall.c
var stallSource string

// stallTrigger returns the file whose existence makes the redo log hang.
func (s *server) stallTrigger() string { return filepath.Join(s.dir, "stall") }

// PrepareStall returns a function after which the writes of MySQL or MariaDB to its redo log hang, until Kill. The first call for a server
// restarts it, and needs a C compiler.
func (d *Database) PrepareStall(t testing.TB) (stall func()) {
	t.Helper()
	s := d.server
	if s.preload == "" {
		library := filepath.Join(s.dir, "stall.so")
		cc := exec.Command("cc", "-shared", "-fPIC", "-DTRIGGER="+strconv.Quote(s.stallTrigger()), "-o", library, "-x", "c", "-")
		cc.Stdin = strings.NewReader(stallSource)
		if out, err := cc.CombinedOutput(); err != nil {
			t.Fatalf("cc: %v\n%s", err, out)
		}
		s.preload = library
		d.Kill(t)
		d.Start(t)
	}
	return func() {
		t.Cleanup(func() { _ = os.Remove(s.stallTrigger()) }) // Kill has usually done that
		if err := os.WriteFile(s.stallTrigger(), nil, 0o644); err != nil {
			t.Fatal(err)
		}
	}
}
