package legacy

import (
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/vfs"
)

// A failed write stops the node, whatever the log store would make of the error. Only files of nodes are concerned.
func TestFailedWriteEnds(t *testing.T) {
	dir := t.TempDir()
	other := t.TempDir()
	guards := func(name string) bool { return strings.HasPrefix(name, dir) }
	d := ExitOnWriteError(vfs.Default, guards, func(_ string, err error) { panic(err) })
	for _, at := range []string{dir, other} {
		f, err := d.Create(filepath.Join(at, "file"))
		if err != nil {
			t.Fatal(err)
		}
		file, ok := f.(interface{ Fd() uintptr })
		if !ok {
			t.Fatal("this is no file of the system, so no space can be prepared")
		}
		if _, err := f.Write([]byte("x")); err != nil || f.Sync() != nil {
			t.Fatal("the file cannot be used")
		}
		full, err := syscall.Open("/dev/full", syscall.O_WRONLY|syscall.O_CLOEXEC, 0)
		if err != nil {
			t.Fatal(err)
		}
		if err := syscall.Dup3(full, int(file.Fd()), syscall.O_CLOEXEC); err != nil { // no space from now on
			t.Fatal(err)
		}
		for what, call := range map[string]func() error{
			"write": func() error { _, err := f.Write([]byte("x")); return err },
			"sync":  f.Sync, // /dev/full cannot be fsynced
		} {
			var err error
			ended := func() (ended any) {
				defer func() { ended = recover() }()
				err = call()
				return nil
			}()
			if at == dir && !strings.HasPrefix(fmt.Sprint(ended), "replicate: "+what+" "+dir) {
				t.Errorf("%s ended with %v", what, ended)
			}
			if at == other && (ended != nil || err == nil) {
				t.Errorf("%s of another program ended with %v, and returned %v", what, ended, err)
			}
		}
		_ = f.Close()
		_ = syscall.Close(full)
	}
}
