package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/seam"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: members come back at new addresses, one or all, with data of any release or with none, and Dragonboat never sees a replica
// under two addresses. Method: three brokers with numbered messages, and the golden directories.

// readdress gives all nodes new Members.
func (c *cluster) readdress(addresses ...string) {
	members := map[uint64]string{1: addresses[0], 2: addresses[1], 3: addresses[2]}
	for i := range c.cfgs {
		c.cfgs[i].Members = members
		c.cfgs[i].RaftAddress = addresses[i]
	}
}

func TestMembersMove(t *testing.T) { simulate(t, testMembersMove) }

func testMembersMove(t *testing.T) {
	c := newCluster(t)
	c.secure(t)
	l := newBacklog(t, c)
	l.add(0, 100)

	l.stop(2)
	c.cfgs[2] = movedTo(c.cfgs[2], freeAddress(t))
	l.ok(l.resume())
	l.stop(1)
	l.add(0, 10) // which takes node 3
	l.equal(c.cfgs[2].RaftAddress, firstDialed(t, c.cfgs[1], 3))
	edited := movedTo(c.cfgs[1], c.cfgs[1].RaftAddress)
	edited.Members[3] = freeAddress(t)
	l.equal(edited.Members[3], firstDialed(t, edited, 3))

	l.b.closeAll(t) // all move, and two take each other's address
	clear(c.nodes)
	c.readdress(c.cfgs[1].RaftAddress, c.cfgs[0].RaftAddress, freeAddress(t))
	l = &backlog{callers: l.callers, b: c.startBrokers(t, func(*replicate.Node) {}), n: l.n}
	l.add(1, 10)

	for round, i := range []int{0, 1} { // a node that knows only the new addresses gets the old ones in entries, and in snapshots
		l.stop(i)
		l.ok(os.RemoveAll(c.cfgs[i].Dir))
		if round == 0 {
			l.ok(replicate.Replace(ctxOf(t), c.cfgs[i]))
		} else { // it rejoins by itself
			l.compactLogs()
		}
		l.ok(l.resume())
		l.verifyAt(i)

		want := fmt.Sprint(partsOf(c.nodes[2]).cluster.RaftAddresses())
		// As in a directory without saved addresses.
		found, _ := partsOf(c.nodes[i]).starter.StoredAddresses(partsOf(c.nodes[i]).host.LogStore(), 0, datadir.Addresses{})
		l.equal(want+" "+want, partsOf(c.nodes[i]).cluster.RaftAddresses(), found)
	}
	l.ok(l.b.at(0).Declare(ctxOf(t), bourse.Queue{Name: "later"}))
	l.ok(l.b.at(1).Publish(ctxOf(t), to("later")))
}

// Like TestGoldenCluster, this test is not parallel.
func TestGoldenClusterMoves(t *testing.T) {
	for _, name := range []string{"killed", "log"} { // with Pebble, and with this package's log store
		testkit.RunCase(t, name, name == "killed", func(t *testing.T) {
			dir, l := dataDir(t), newCallers(t)
			unpackGolden(t, name, dir)
			b := goldenClusterAt(t, dir, laterClock{goldenLater, time.Now()},
				map[uint64]string{1: freeAddress(t), 2: freeAddress(t), 3: freeAddress(t)})
			defer b.closeAll(t)
			if name != "killed" { // the unacked deliveries of the killed process are requeued
				newCallers(t, b.all...).awaitStats("loans", func(s bourse.QueueStats) bool { return s.Failed == 3 })
			}
			want, err := os.ReadFile(filepath.Join("testdata/golden", name+".txt"))
			l.ok(err)
			drainGolden(t, b, strings.Count(string(want), " ready \""))
			l.equal("map[1:127.83.71.1:26831 2:127.83.71.2:26832 3:127.83.71.3:26833]", partsOf(b.nodes[0]).cluster.RaftAddresses())
		})
	}
}

func TestCorruptAddressFile(t *testing.T) {
	dir, l := t.TempDir(), newCallers(t)
	good := datadir.Addresses{RaftAddresses: map[uint64]string{1: "a:1"}}.Encode()
	for i := range good {
		bad := append([]byte(nil), good...)
		bad[i] ^= 1
		l.ok(os.WriteFile(filepath.Join(dir, datadir.AddressesFile), bad, 0o600))
		if s, err := datadir.ReadAddresses(dir); err == nil || s.RaftAddresses != nil {
			t.Fatalf("%q is read as %v", bad, s)
		}
	}
}

// firstDialed returns where a node that starts with cfg first looks for a member.
func firstDialed(t *testing.T, cfg replicate.Config, member uint64) string {
	address, err := seam.FirstDialed(cfg, member)
	require.NoError(t, err)
	return address
}
