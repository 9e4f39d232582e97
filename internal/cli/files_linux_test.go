package cli

// Goal: commands of root and of other users leave a directory that its service can open, and all commands work with few file descriptors.
// Method: each command runs in a process of its own, with another user, umask or RLIMIT_NOFILE.

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/internal/test/testenv"
)

const (
	processEnv  = "BOURSE_FILES_CHILD"
	serviceUser = 54321
	otherUser   = 54322
	sharedGroup = 54323
)

// process describes the process that runs a command.
type process struct {
	User, Umask int // user 0: that of the test
	Descriptors uint64
	Args        []string
}

// TestFilesChild is not a test of its own. Besides the commands it has "fill DIR N" and "drain DIR N", as a service would do them.
func TestFilesChild(t *testing.T) {
	var p process
	if json.Unmarshal([]byte(os.Getenv(processEnv)), &p) != nil {
		t.Skip("runs in a process of its own")
	}
	syscall.Umask(p.Umask)
	if p.Descriptors > 0 {
		require.NoError(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: p.Descriptors, Max: p.Descriptors}))
	}
	if p.Args[0] != "fill" && p.Args[0] != "drain" {
		os.Exit(run(p.Args, os.Stdout, os.Stderr))
	}
	n, _ := strconv.Atoi(p.Args[2])
	engine, err := bourse.NewLocalEngine(p.Args[1], bourse.LocalOptions{SegmentBytes: 4 << 10, CacheBytes: -1})
	require.NoError(t, err)
	b, err := bourse.NewBroker(ctx, bourse.Options{Engine: engine})
	require.NoError(t, err)
	require.NoError(t, b.Declare(ctx, bourse.Queue{Name: "q"}))
	if q, _ := inspect.QueueStats(t, b, "q"); p.Args[0] == "drain" {
		require.Equal(t, n, q.Ready)
	}
	for i := range n {
		if p.Args[0] == "fill" {
			require.NoError(t, b.Publish(ctx, bourse.Message{RoutingKey: "q", Body: bodyFor(i)}))
			continue
		}
		d, err := b.Get(ctx, "q")
		require.NoError(t, err)
		require.NoError(t, d.Ack())
	}
	require.NoError(t, b.Close())
}

// bodyFor returns a body that takes most of a segment, since it does not compress.
func bodyFor(i int) []byte {
	b := fmt.Appendf(nil, "body %d.", i)
	for x := uint64(i); len(b) < 3000; {
		x = x*6364136223846793005 + 1442695040888963407
		b = append(b, byte(x>>56))
	}
	return b
}

// run runs a command, requires its exit status, and returns its output.
func (p process) run(t *testing.T, status int, args ...string) string {
	t.Helper()
	p.Args = args
	text, err := json.Marshal(p)
	require.NoError(t, err)
	cmd := exec.Command("/proc/self/exe", "-test.run=^TestFilesChild$") // other users cannot reach the program by its path
	cmd.Env = append(os.Environ(), processEnv+"="+string(text))
	cmd.Dir = "/"
	if testing.CoverMode() != "" && p.Umask != 0 {
		t.Skip("with this umask the child cannot write its coverage")
	}
	if id := uint32(p.User); id != 0 {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: id, Gid: id, Groups: []uint32{sharedGroup}}}
	}
	out, err := cmd.CombinedOutput()
	require.Equal(t, status, cmd.ProcessState.ExitCode(), "user %d: %v: %v\n%s", p.User, args, err, out)
	return string(out)
}

// volumeOf makes an empty directory that other users can reach.
func volumeOf(t *testing.T, user, group int, mode fs.FileMode) string {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("only root can be another user")
	}
	dir, err := os.MkdirTemp("", "bourse-volume-")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(dir)) })
	require.NoError(t, os.Chown(dir, user, group))
	require.NoError(t, os.Chmod(dir, mode))
	return dir
}

// eachFile calls f with the paths of the segments and other files in dir.
func eachFile(t *testing.T, dir string, f func(path string) error) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	for _, e := range entries {
		require.NoError(t, f(filepath.Join(dir, e.Name())))
	}
}

// corruptFirst corrupts the first message that "fill" has published.
func corruptFirst(t *testing.T, dir string) {
	t.Helper()
	eachFile(t, dir, func(path string) error {
		b, err := os.ReadFile(path)
		if err != nil || !bytes.Contains(b, []byte("body 0.")) {
			return err
		}
		return os.WriteFile(path, bytes.ReplaceAll(b, []byte("body 0."), []byte("BODY 0.")), 0)
	})
}

func TestServiceOpensAfterRoot(t *testing.T) {
	testenv.NotQuick(t)
	root, service := process{Umask: 0o077}, process{User: serviceUser, Umask: 0o022}
	for name, c := range map[string]struct {
		user int
		mode fs.FileMode
	}{"its own directory": {serviceUser, 0o700}, "a world-writable volume": {0, 0o777}} {
		t.Run(name, func(t *testing.T) {
			dir, home := volumeOf(t, c.user, c.user, c.mode), volumeOf(t, serviceUser, serviceUser, 0o700)
			service.run(t, exitOK, "fill", dir, "3")
			require.NoError(t, os.Remove(filepath.Join(dir, "LOCK")))
			corruptFirst(t, dir)
			root.run(t, exitCorrupt, "repair", dir)
			root.run(t, exitOK, "publish", dir, "q", "by root")
			root.run(t, exitOK, "compact", dir)
			root.run(t, exitOK, "backup", dir, home)
			service.run(t, exitOK, "drain", dir, "3")
			service.run(t, exitCorrupt, "check", filepath.Join(dir, "damaged-1"))

			backup := filepath.Join(home, "bourse-backup.tar")
			root.run(t, exitOK, "restore", backup, filepath.Join(home, "by", "root"))
			service.run(t, exitOK, "drain", filepath.Join(home, "by", "root"), "3")
		})
	}
}

func TestServiceRestoresBackupOfRoot(t *testing.T) {
	service, home := process{User: serviceUser}, volumeOf(t, serviceUser, serviceUser, 0o700)
	service.run(t, exitOK, "fill", filepath.Join(home, "data"), "1")
	process{}.run(t, exitOK, "backup", filepath.Join(home, "data"), home)
	service.run(t, exitOK, "restore", filepath.Join(home, "bourse-backup.tar"), filepath.Join(home, "restored"))
}

func TestGroupTakesTurns(t *testing.T) {
	one, other := process{User: serviceUser, Umask: 0o777}, process{User: otherUser}
	for _, c := range []struct {
		mode  fs.FileMode
		below string
	}{{0o770, ""}, {0o775, ""}, {0o770, "data"}, {0o777 | fs.ModeSetgid, "data"}} {
		dir := filepath.Join(volumeOf(t, 0, sharedGroup, c.mode), c.below)
		one.run(t, exitOK, "fill", dir, "3")
		other.run(t, exitOK, "fill", dir, "3")
		one.run(t, exitOK, "drain", dir, "6")
		other.run(t, exitOK, "drain", dir, "0")
		eachFile(t, dir, func(path string) error {
			info, err := os.Stat(path)
			require.NoError(t, err)
			require.Equal(t, fs.FileMode(0o660), info.Mode(), path)
			return nil
		})
	}
}

// In an old directory, all files are private to the user who ran the broker.
func TestErrorNamesTheRemedy(t *testing.T) {
	service := process{User: serviceUser}
	for _, c := range []struct {
		user, left int
		mode       fs.FileMode
		remedy     string
	}{
		{serviceUser, 0, 0o700, "chown -R 54321:54323 %[1]q"},
		{0, otherUser, 0o770, "chgrp -R 54323 %[1]q && chmod -R g+rwX %[1]q"},
	} {
		dir := volumeOf(t, c.user, sharedGroup, c.mode)
		service.run(t, exitOK, "fill", dir, "1")
		eachFile(t, dir, func(path string) error { return os.Chown(path, c.left, c.left) })
		eachFile(t, dir, func(path string) error { return os.Chmod(path, 0o600) })
		remedy := fmt.Sprintf(c.remedy, dir)
		for _, args := range [][]string{{"publish", dir, "q", "text"}, {"repair", dir}, {"check", dir}} {
			out := service.run(t, exitError, args...)
			require.Contains(t, out, fmt.Sprintf("belongs to user %d and group %[1]d with mode 0600", c.left))
			require.Contains(t, out, remedy)
		}
		require.NoError(t, exec.Command("sh", "-c", remedy).Run())
		service.run(t, exitOK, "drain", dir, "1")
	}
}

func TestFewDescriptors(t *testing.T) {
	testenv.NotQuick(t)
	few, dir, copies := process{Descriptors: 24}, t.TempDir(), t.TempDir()
	few.run(t, exitOK, "fill", dir, "60")
	segments, err := filepath.Glob(filepath.Join(dir, "*.log"))
	require.NoError(t, err)
	require.Greater(t, len(segments), 48)
	require.Contains(t, few.run(t, exitOK, "check", dir), "60 messages")
	few.run(t, exitOK, "backup", dir, copies)
	few.run(t, exitOK, "restore", filepath.Join(copies, "bourse-backup.tar"), filepath.Join(copies, "restored"))
	few.run(t, exitOK, "drain", filepath.Join(copies, "restored"), "60")
	corruptFirst(t, dir)
	few.run(t, exitCorrupt, "repair", dir)
	few.run(t, exitOK, "compact", dir)
	few.run(t, exitOK, "drain", dir, "59")
}
