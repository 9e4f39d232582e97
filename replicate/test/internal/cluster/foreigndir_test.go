package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate"
)

// Goal: a node never starts empty beside messages that its operator expects it to have, and a single process never opens a node's data.
// Method: real directories of both kinds, whose content is compared before and after.

// tree lists all files and folders below dir, with checksums.
func tree(t *testing.T, dir string) string {
	var out strings.Builder
	newCallers(t).ok(filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		b, _ := os.ReadFile(path) // a folder has none
		fmt.Fprintln(&out, path, len(b), crc32.ChecksumIEEE(b))
		return err
	}))
	return out.String()
}

// singleProcess leaves a waiting job in dir, and returns a backup.
func singleProcess(t *testing.T, dir string) []byte {
	l := newCallers(t)
	e, err := bourse.NewLocalEngine(dir, bourse.LocalOptions{SegmentBytes: 1 << 20})
	l.ok(err)
	b, err := bourse.NewBroker(l.ctx, bourse.Options{Engine: e})
	l.ok(err)
	l.ok(b.Declare(l.ctx, bourse.Queue{Name: "jobs"}))
	l.ok(b.Publish(l.ctx, bourse.Message{RoutingKey: "jobs"}))
	var backup bytes.Buffer
	l.ok(b.Backup(l.ctx, &backup))
	l.ok(b.Close())
	return backup.Bytes()
}

func TestForeignDirectories(t *testing.T) { simulate(t, testForeignDirectories) }

func testForeignDirectories(t *testing.T) {
	l, base, node := newCallers(t), dataDir(t), usedNode(t, false).Dir
	backup := singleProcess(t, filepath.Join(base, "app", "data"))
	l.ok(os.Mkdir(filepath.Join(base, "volume"), 0o700))
	l.ok(os.WriteFile(filepath.Join(base, "volume", "monday.tar"), backup, 0o600))
	l.ok(os.CopyFS(filepath.Join(base, "half"), os.DirFS(filepath.Join(base, "app", "data"))))
	l.ok(os.Remove(filepath.Join(base, "half", "FORMAT")))
	before := tree(t, base) + tree(t, filepath.Dir(node))

	cfg := newCluster(t).cfgs[0]
	ended, cancel := context.WithCancel(l.ctx)
	cancel()
	for dir, want := range map[string]string{
		filepath.Join(base, "app", "data"):          "data of a single process (the file FORMAT)",
		filepath.Join(base, "half"):                 "data of a single process",
		filepath.Join(base, "app"):                  `single process in its folder "data"`,
		filepath.Join(base, "volume"):               `backup "monday.tar"`,
		filepath.Join(base, "volume", "monday.tar"): "is the backup",
		filepath.Dir(node):                          `node in its folder "1"`,
		filepath.Join(node, "raft+log"):             "is a folder in the directory of a node",
		filepath.Join(node, thisHost(t)):            "is a folder in the directory of a node",
	} {
		cfg.Dir = dir
		n, err := replicate.Start(cfg)
		if err == nil {
			_ = n.Close()
		}
		for call, err := range map[string]error{"Start": err, "Replace": replicate.Replace(ended, cfg)} {
			if !errors.Is(err, bourse.ErrForeignDir) || !strings.Contains(err.Error(), want) {
				t.Errorf("%s in %s: %v, want %q", call, dir, err, want)
			}
		}
	}
	for _, dir := range []string{node, filepath.Dir(node), filepath.Join(node, "raft+log"), filepath.Join(node, thisHost(t))} {
		b, err := bourse.NewBroker(l.ctx, bourse.Options{Dir: dir})
		if err == nil {
			_ = b.Close()
		}
		if !errors.Is(err, bourse.ErrForeignDir) {
			t.Errorf("NewBroker in %s: %v", dir, err)
		}
		_, repairErr := bourse.Repair(l.ctx, dir)
		l.is(repairErr, bourse.ErrForeignDir)
		if dir == node || filepath.Base(dir) == "raft+log" {
			l.equal("2", strings.Count(fmt.Sprint(err, repairErr), "replicate.Start"))
		}
	}
	if after := tree(t, base) + tree(t, filepath.Dir(node)); after != before {
		t.Errorf("the files were\n%s\nand are\n%s", before, after)
	}
}

// A node that has data of its own in the directory of a single process keeps starting there.
func TestNodeBesideSingleProcess(t *testing.T) { simulate(t, testNodeBesideSingleProcess) }

func testNodeBesideSingleProcess(t *testing.T) {
	cfg, single := usedNode(t, false), filepath.Join(dataDir(t), "data")
	singleProcess(t, single)
	l := newCallers(t)
	l.ok(os.Remove(filepath.Join(single, "LOCK")))
	l.ok(os.CopyFS(cfg.Dir, os.DirFS(single)))
	opensWhole(t, cfg)
}
