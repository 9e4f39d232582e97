package datadir

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Whatever a crash leaves of a write, the file holds that record or the one before.
func TestRecordFileSurvivesTornWrites(t *testing.T) {
	l, f := testkit.Check(t), NewIdentityStore(t.TempDir())
	defer f.Close()
	path := filepath.Join(f.dir, IdentityFile)
	contents := func(dir uint64) []byte {
		l.OK(f.Write(identity.Record{Node: 1, Dir: dir}))
		b, err := os.ReadFile(path)
		l.OK(err)
		return b
	}
	contents(1)
	before, after := contents(2), contents(3)
	l.Equal("true", len(before) == len(after))
	for torn := slotBytes; torn < slotBytes+100; torn++ {
		l.OK(os.WriteFile(path, slices.Concat(after[:torn], before[torn:]), 0o600))
		again := NewIdentityStore(f.dir)
		r, _, err := again.Read()
		again.Close()
		if err != nil || r.Dir < 2 || torn == slotBytes+99 && r.Dir != 3 {
			t.Fatalf("torn at %d: %+v, %v", torn, r, err)
		}
	}
}

// The offline commands read the record of a large cluster, which is stored deflated.
func TestReadIdentityReadsDeflatedRecord(t *testing.T) {
	l, f := testkit.Check(t), NewIdentityStore(t.TempDir())
	defer f.Close()
	l.OK(f.Write(identity.Record{Node: 1}))
	large := identity.Record{Node: 1, Peers: map[uint64]identity.Peer{}}
	for id := range uint64(1000) {
		large.Peers[id] = identity.Peer{}
	}
	l.OK(f.Write(large))
	r, found, err := ReadIdentity(f.dir)
	if err != nil || !found || len(r.Peers) != len(large.Peers) {
		t.Fatalf("found %t, %d peers, error %v", found, len(r.Peers), err)
	}
}
