package cluster

import (
	"crypto/md5"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/test/inspect"
	"github.com/boursemq/bourse/replicate"
)

// The golden directories, with both log stores, are read under another host name and path.
func TestStoppedGoldenDirectories(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"killed", "groups", "log"} {
		c, root := newCallers(t), dataDir(t)
		unpackGolden(t, name, root)
		host, err := os.Hostname()
		c.ok(err)
		var dirs []string
		for _, node := range []string{"1", "2", "3"} {
			dirs = append(dirs, filepath.Join(root, node))
			c.ok(os.Rename(filepath.Join(root, node, host), filepath.Join(root, node, "another-host")))
		}
		want, err := os.ReadFile(filepath.Join("testdata/golden", name+".txt"))
		c.ok(err)
		before := fingerprint(c, root)
		for i := range dirs {
			_, err := replicate.Check(c.ctx, dirs[i])
			c.ok(err)
			r := planOf(c, dirs[i], dirs[(i+1)%3])
			c.equal("true true", r.Majority, len(r.Queues) >= 9)
			for _, q := range r.Queues {
				if n := strings.Count("\n"+string(want), "\n"+q.Name+" "); q.Messages != n {
					t.Errorf("%s: queue %s has %d messages, want %d", name, q.Name, q.Messages, n)
				}
			}
		}
		b := exported(c, bourse.Options{Clock: laterClock{goldenLater, time.Now()}}, dirs[:2]...)
		for line := range strings.Lines(string(want)) {
			m, err := inspect.Find(c.ctx, b, strings.Fields(line)[0], strings.Split(line, `"`)[1])
			c.ok(err)
			c.equal("true", strings.HasSuffix(line, fmt.Sprintf(" body %d %x\n", len(m.Body), md5.Sum(m.Body))))
		}
		c.equal(before, fingerprint(c, root))
	}
}
