package cluster

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/boursemq/bourse/internal/test/jobtest"
)

// Goal: an erased job is in no later backup, and leaves the files of every node. Method: search the raw bytes for its content. One node
// stays up, one restarts at once, and one is down until the others have cut their logs.
func TestErasedJobLeavesAllNodes(t *testing.T) { simulate(t, testErasedJobLeavesAllNodes) }

func testErasedJobLeavesAllNodes(t *testing.T) {
	const scrubTime = time.Minute + 5*time.Second
	c := newCluster(t)
	l := newBacklog(t, c)
	secrets := func(i int) (found []string) {
		_ = filepath.WalkDir(c.cfgs[i].Dir, func(path string, _ fs.DirEntry, _ error) error {
			content, _ := os.ReadFile(path) // it may be a directory, or be gone
			if kinds := jobtest.Secrets(content); kinds != nil {
				found = append(append(found, path), kinds...)
			}
			return nil
		})
		return found
	}
	start := func(i int) {
		l.ok(c.startNode(i))
		l.b.openAt(l.callers, i)
	}
	jobtest.FinishSecret(t, l.b.at(0))
	for i := range c.nodes {
		l.equal("true", len(jobtest.Secrets(l.backup(l.b.at(i)).Bytes())) > 0)
		l.ok(l.b.at(i).Compact(l.ctx)) // now the snapshots have the job too
	}

	l.stop(2)
	l.ok(l.b.at(0).EraseJob(l.ctx, jobtest.SecretQueue, jobtest.SecretID))
	l.equal("[]", jobtest.Secrets(l.backup(l.b.at(1)).Bytes()))
	l.stop(1)
	start(1)
	l.equal("true true", secrets(0) != nil, secrets(1) != nil)
	time.Sleep(scrubTime)
	l.equal("[] [] true", secrets(0), secrets(1), secrets(2) != nil)

	start(2)
	time.Sleep(scrubTime)
	l.equal("[]", secrets(2))
	for i := range c.nodes {
		jobtest.HasNeighbours(t, l.b.at(i))
	}
}
