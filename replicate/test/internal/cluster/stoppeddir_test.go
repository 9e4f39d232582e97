package cluster

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: the directories of stopped nodes are read without a change, and the report says truly what survives. Method: three brokers fill
// queues, and one node stops before the others; copies of their directories are combined, corrupted and compared with what was confirmed.

// fingerprint changes with the name, content or modification time of anything in the directories.
func fingerprint(c *callers, dirs ...string) string {
	sum := sha256.New()
	for _, dir := range dirs {
		c.ok(filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
			c.ok(err)
			info, err := e.Info()
			c.ok(err)
			b, _ := os.ReadFile(path) // a folder has none
			fmt.Fprintln(sum, path, info.ModTime(), sha256.Sum256(b))
			return nil
		}))
	}
	return fmt.Sprintf("%x", sum.Sum(nil))
}

// backlogOf lists the queues of a report, without the parking queue.
func backlogOf(r replicate.Recovery) (text string) {
	for _, q := range r.Queues {
		if !strings.HasPrefix(q.Name, "bourse.") {
			text += fmt.Sprintf(" %s:%d", q.Name, q.Messages)
		}
	}
	return strings.TrimSpace(text)
}

func markedBody(id string) []byte { return []byte("<<body of " + id + ">>") }

func putMarked(c *callers, queue, ids string) {
	c.Helper()
	for id := range strings.FieldsSeq(ids) {
		c.ok(c.next().Publish(c.ctx, bourse.Message{RoutingKey: queue, ID: id, Body: markedBody(id), Mandatory: true}))
	}
}

// stoppedCluster returns the directories of three nodes. The third has stopped when the queues were a:3 and b:2, the others at a:4, b:2 and
// late:1. All have snapshots, and entries behind them.
func stoppedCluster(t *testing.T) []string {
	dirs := []string{dataDir(t), dataDir(t), dataDir(t)}
	testkit.InBubble(t, func(t *testing.T) { runAndStop(t, dirs) })
	if t.Failed() {
		t.FailNow()
	}
	return dirs
}

func runAndStop(t *testing.T, dirs []string) {
	nodes := newCluster(t)
	for i, dir := range dirs {
		nodes.cfgs[i].Dir = dir
	}
	b := nodes.startBrokers(t, func(*replicate.Node) {})
	c := newCallers(t, b.all[2])
	c.declare(bourse.Queue{Name: "a"}, bourse.Queue{Name: "b"})
	putMarked(c, "a", "a1 a2")
	putMarked(c, "b", "b1")
	snapshotAll(t, b)
	putMarked(c, "a", "a3")
	putMarked(c, "b", "b2")
	_, err := replicate.Check(c.ctx, b.cfgs[2].Dir)
	c.is(err, bourse.ErrDirInUse)
	b.close(t, 2)
	c.all = b.all[:1:1]
	c.declare(bourse.Queue{Name: "late"})
	c.ok(c.get("a").AckSync(c.ctx))
	putMarked(c, "a", "a4 a5")
	putMarked(c, "late", "l1")
	first, second := b.drop(0), b.drop(1)
	first()
	second()
}

func copyDir(c *callers, from string) string {
	dir := dataDir(c.T)
	c.ok(os.CopyFS(dir, os.DirFS(from)))
	return dir
}

// overwriteText overwrites each occurrence of text in the files of a directory whose paths match.
func overwriteText(c *callers, dir, inPath string, text []byte) {
	c.Helper()
	found := false
	c.ok(filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if b, _ := os.ReadFile(path); strings.Contains(path[len(dir):], inPath) && bytes.Contains(b, text) {
			found = true
			err = os.WriteFile(path, bytes.ReplaceAll(b, text, bytes.Repeat([]byte("?"), len(text))), 0o600)
		}
		return err
	}))
	c.equal("true", found)
}

func planOf(c *callers, dirs ...string) replicate.Recovery {
	c.Helper()
	r, err := replicate.PlanRecovery(c.ctx, dirs...)
	c.ok(err)
	return r
}

func TestStoppedDirectories(t *testing.T) {
	t.Parallel()
	dirs := stoppedCluster(t)
	c := newCallers(t)
	before := fingerprint(c, dirs...)
	const early, late = "a:3 b:2", "a:4 b:2 late:1"
	for name, f := range map[string]func(c *callers){
		"one directory is no majority": func(c *callers) {
			r, err := replicate.Check(c.ctx, dirs[2])
			c.equal(early+" <nil> false", backlogOf(r), err, r.Majority)
			c.equal("3 1 3", r.Directories[0].Node, r.Groups[0].Present, r.Groups[0].Voters)
			c.equal("true", strings.Contains(r.String(), "Confirmed messages that only the other nodes stored are lost"))
			c.equal("false", planOf(c, dirs[0], dirs[0], copyDir(c, dirs[0])).Majority)
		},
		"the most complete copy wins": func(c *callers) {
			c.equal(late, backlogOf(planOf(c, dirs[2], dirs[0])))
			c.equal(late, backlogOf(planOf(c, dirs[1], dirs[2])))
			r := planOf(c, dirs...)
			c.equal(late+" true false", backlogOf(r), r.Majority, r.Corrupt())
			c.Log(r)
		},
		"an empty and a corrupt directory are passed over": func(c *callers) {
			broken := copyDir(c, dirs[1])
			overwriteText(c, broken, datadir.LogFolder, markedBody("a1"))
			r := planOf(c, dataDir(c.T), broken, dirs[0])
			c.equal(late+" false true it has no data", backlogOf(r), r.Majority, r.Corrupt(), r.Directories[0].Unusable)
			_, err := replicate.Check(c.ctx, broken)
			c.is(err, replicate.ErrDamaged)
		},
		"a corrupt snapshot is made up for by the log": func(c *callers) {
			broken := copyDir(c, dirs[0])
			overwriteText(c, broken, "snapshot-1-", []byte("BOURSR"))
			r, err := replicate.Check(c.ctx, broken)
			c.is(err, replicate.ErrDamaged)
			c.equal(late+" 1", backlogOf(r), len(r.Directories[0].Corruption))
		},
		"refusals": func(c *callers) {
			other, single := copyDir(c, dirs[1]), dataDir(c.T)
			file := datadir.NewIdentityStore(other)
			record, _, err := file.Read()
			c.ok(err)
			record.Cluster++
			c.ok(file.Write(record))
			file.Close()
			c.ok(os.WriteFile(filepath.Join(single, "FORMAT"), nil, 0o600))
			newer := copyDir(c, dirs[1])
			c.ok(datadir.WriteFeatures(newer, []string{"of_the_future"}))
			for dir, want := range map[string]error{
				other: bourse.ErrForeignDir, single: bourse.ErrForeignDir, newer: datadir.ErrNewerRelease,
				filepath.Join(single, "typo"): fs.ErrNotExist,
			} {
				_, err := replicate.PlanRecovery(c.ctx, dirs[0], dir)
				c.is(err, want)
			}
			ended, cancel := context.WithCancel(c.ctx)
			cancel()
			_, err = replicate.PlanRecovery(ended, dirs...)
			c.is(err, context.Canceled)
		},
		"an old copy is no voter": func(c *callers) {
			old := copyDir(c, dirs[1])
			file := datadir.NewIdentityStore(old)
			record, _, err := file.Read()
			c.ok(err)
			record.Marks.Told = nil
			c.ok(file.Write(record))
			file.Close()
			r := planOf(c, dirs[0], old)
			c.equal("false false true", r.Majority, r.Directories[0].Outdated, r.Directories[1].Outdated)
		},
	} {
		t.Run(name, func(t *testing.T) { f(newCallers(t)) })
	}
	c.equal(before, fingerprint(c, dirs...))
	neverActive := func(d replicate.RecoveryDir) bool { return d.LastActive == (time.Time{}) }
	if r := planOf(c, dirs...); slices.ContainsFunc(r.Directories, neverActive) {
		t.Errorf("a directory has no time:\n%s", r)
	}
}
