package cluster

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/datadir"
)

const serviceUser, sharedGroup = 54321, 54322

func giveAway(t *testing.T, dir string, mode fs.FileMode) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("only root can give files away")
	}
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.Chown(dir, serviceUser, sharedGroup), os.Chmod(dir, mode)); err != nil {
		t.Fatal(err)
	}
}

func TestNodeFilesFollowTheDirectory(t *testing.T) { simulate(t, testNodeFilesFollowTheDirectory) }

func testNodeFilesFollowTheDirectory(t *testing.T) {
	c := newCluster(t)
	modes := []struct{ dir, folder, file fs.FileMode }{{0o700, 0o700, 0o600}, {0o775, 0o770, 0o660}, {0o755, 0o700, 0o600}}
	for i, m := range modes {
		giveAway(t, c.cfgs[i].Dir, m.dir)
	}
	l := newBacklog(t, c)
	l.add(0, 10)
	l.compactLogs()
	l.stop(1)
	l.ok(os.Remove(filepath.Join(c.cfgs[1].Dir, datadir.DragonboatLock)))
	l.ok(replicate.Replace(l.ctx, c.cfgs[1]))
	l.ok(l.resume())
	l.add(1, 10)
	l.ok(datadir.MarkDamaged(c.cfgs[1].Dir, "a test"))
	for i, m := range modes {
		snapshots := 0
		l.ok(filepath.WalkDir(c.cfgs[i].Dir, func(path string, entry fs.DirEntry, err error) error {
			var s syscall.Stat_t
			err = errors.Join(err, syscall.Lstat(path, &s))
			if errors.Is(err, fs.ErrNotExist) || strings.Contains(path, ".bourse-new-") { // the nodes are running
				return nil
			} else if err != nil || path == c.cfgs[i].Dir {
				return err
			}
			want := m.file
			if entry.IsDir() {
				want = m.folder
			}
			if s.Uid != serviceUser || s.Gid != sharedGroup || fs.FileMode(s.Mode).Perm() != want {
				t.Errorf("%s belongs to %d:%d and has mode %o", path, s.Uid, s.Gid, s.Mode)
			}
			if strings.HasSuffix(path, ".gbsnap") {
				snapshots++
			}
			return nil
		}))
		l.equal("true", snapshots > 0)
	}
}

func TestRootFollowsNoLinkOfANode(t *testing.T) {
	host, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{host, datadir.LogFolder, datadir.DragonboatLock} {
		cfg, other := good(t), t.TempDir()
		giveAway(t, cfg.Dir, 0o700)
		if err := os.Symlink(other, filepath.Join(cfg.Dir, name)); err != nil {
			t.Fatal(err)
		}
		n, err := replicate.Start(cfg)
		if err == nil {
			_ = n.Close()
		}
		if entries, _ := os.ReadDir(other); !errors.Is(err, fs.ErrPermission) || len(entries) > 0 {
			t.Errorf("with the link %s: %v; created there: %v", name, err, entries)
		}
	}
}
