package replicate

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/boursemq/bourse"
)

// Goal: members come back at new addresses, one or all, with data of any release or with none, and the Raft library never sees a replica
// under two addresses. Method: three brokers with numbered messages, and the golden directories.

func TestGoldenClusterMoves(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"killed", "log"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir, l := dataDir(t), newCallers(t)
			unpackGolden(t, name, dir)
			b := goldenClusterAt(t, dir, laterClock{goldenLater, time.Now()},
				map[uint64]string{1: freeAddress(t), 2: freeAddress(t), 3: freeAddress(t)})
			defer b.closeAll(t)
			if name != "killed" { // the unacked deliveries of the killed process are requeued
				newCallers(t, b.all...).comes("loans", func(s bourse.QueueStats) bool { return s.Failed == 3 })
			}
			want, err := os.ReadFile(filepath.Join("testdata/golden", name+".txt"))
			l.ok(err)
			drainGolden(t, b, strings.Count(string(want), " ready \""))
			l.equal("map[1:127.83.71.1:26831 2:127.83.71.2:26832 3:127.83.71.3:26833]", b.nodes[0].libraryAddresses())
		})
	}
}

func TestOtherLibraryAddressesAreRefused(t *testing.T) {
	t.Parallel()
	c, l := newCluster(t, 10*time.Millisecond), newCallers(t)
	one, _ := pinging(t, c.cfgs[0])
	two, _ := pinging(t, movedTo(c.cfgs[1], freeAddress(t)))
	awaitContact(t, one, 2, contactUp)
	awaitContact(t, two, 1, contactUp)
	l.equal(fmt.Sprint(one.cfg.Members), two.agreedAddresses(nil)) // so this does not happen to nodes that have met
	one.book.library.Store(&one.cfg.Members)
	two.book.library.Store(&two.cfg.Members)
	until(t, "both name it", func() bool {
		return complainsOf(one, problemOtherMembers, "began with") && complainsOf(two, problemOtherMembers, "began with")
	})
	l.equal("false false", one.flows(2), two.flows(1))
}

func TestCorruptAddressFile(t *testing.T) {
	dir, l := t.TempDir(), newCallers(t)
	good := savedAddresses{Library: map[uint64]string{1: "a:1"}}.encode()
	for i := range good {
		bad := append([]byte(nil), good...)
		bad[i] ^= 1
		l.ok(os.WriteFile(filepath.Join(dir, addressFile), bad, 0o600))
		if s, err := readAddresses(dir); err == nil || s.Library != nil {
			t.Fatalf("%q is read as %v", bad, s)
		}
	}
}
