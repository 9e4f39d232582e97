package bodystore

import (
	"math/rand/v2"
	"testing"

	"github.com/boursemq/bourse/replicate/internal/raftentry"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// A record that is not what a node sends is refused, and never read beyond its end.
func TestPackOfBadRecords(t *testing.T) {
	const entry, bodies = "\x01\x01\x01\x00\x00\x00\x00\x00", "\x07"
	l, rnd := testkit.Check(t), rand.New(rand.NewPCG(1, 2))
	payload := testkit.EncodeBatch(1, 1, testkit.Body(0), testkit.Body(1), testkit.Body(2))
	pack, ok := PackOf(append([]byte(entry), payload...))
	l.Equal("true body 0;", ok, string(content{pack, true}.command(raftentry.HeaderBytes+raftentry.LengthBytes)))
	for _, good := range []string{entry + string(payload), bodies + string(pack)} {
		_, ok = PackOf([]byte(good[:len(good)-1]))
		l.Equal("false", ok)
		for range 2000 {
			bad := []byte(good)
			bad[rnd.IntN(len(bad))] = byte(rnd.Uint32())
			if pack, ok := PackOf(bad); ok {
				for offset := range (content{pack, true}).offsets {
					content{pack, true}.command(offset)
				}
			}
		}
	}
}
