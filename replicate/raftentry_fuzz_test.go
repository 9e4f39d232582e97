package replicate

import (
	"strings"
	"testing"
)

func FuzzBatch(f *testing.F) {
	f.Add(opening(3))
	b := make([]byte, batchHeader)
	putHeader(b, header{kind: batchCommands, epoch: 1, seq: 2, commands: 2})
	f.Add(append(b, "\x03\x00\x00\x00one\x07\x00\x00\x00another"...))
	f.Fuzz(func(t *testing.T, payload []byte) {
		defer func() {
			if p := recover(); p != nil {
				if text, ok := p.(string); !ok || !strings.HasPrefix(text, "replicate: ") {
					panic(p)
				}
			}
		}()
		h := parseHeader(payload)
		total := 0
		for _, e := range commands(nil, payload, h, 5, 1) {
			total += len(e.Cmd)
		}
		if total > len(payload) {
			t.Fatalf("%d bytes of commands out of %d", total, len(payload))
		}
	})
}
