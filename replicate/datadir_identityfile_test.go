package replicate

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/boursemq/bourse/replicate/internal/identity"
)

// Whatever a crash leaves of a write, the file holds that record or the one before.
func TestRecordFileSurvivesTornWrites(t *testing.T) {
	l, f := newChecker(t), newRecordFile(t.TempDir())
	defer f.close()
	path := filepath.Join(f.dir, identityFile)
	contents := func(dir uint64) []byte {
		l.ok(f.write(identity.Record{Node: 1, Dir: dir}))
		b, err := os.ReadFile(path)
		l.ok(err)
		return b
	}
	contents(1)
	before, after := contents(2), contents(3)
	l.equal("true", len(before) == len(after))
	for torn := slotBytes; torn < slotBytes+100; torn++ {
		l.ok(os.WriteFile(path, slices.Concat(after[:torn], before[torn:]), 0o600))
		again := newRecordFile(f.dir)
		r, _, err := again.read()
		again.close()
		if err != nil || r.Dir < 2 || torn == slotBytes+99 && r.Dir != 3 {
			t.Fatalf("torn at %d: %+v, %v", torn, r, err)
		}
	}
}
