package replicate

import (
	"math/rand/v2"
	"testing"
)

// A record that is not what a node sends is refused, and never read beyond its end.
func TestPackOfBadRecords(t *testing.T) {
	const entry, bodies = "\x01\x01\x01\x00\x00\x00\x00\x00", "\x07"
	l, rnd := newChecker(t), rand.New(rand.NewPCG(1, 2))
	payload := encodeBatch(1, 1, kitBody(0), kitBody(1), kitBody(2))
	pack, ok := packOf(append([]byte(entry), payload...))
	l.equal("true body 0;", ok, string(content{pack, true}.command(batchHeader+lengthBytes)))
	for _, good := range []string{entry + string(payload), bodies + string(pack)} {
		_, ok = packOf([]byte(good[:len(good)-1]))
		l.equal("false", ok)
		for range 2000 {
			bad := []byte(good)
			bad[rnd.IntN(len(bad))] = byte(rnd.Uint32())
			if pack, ok := packOf(bad); ok {
				for offset := range (content{pack, true}).offsets {
					content{pack, true}.command(offset)
				}
			}
		}
	}
}
