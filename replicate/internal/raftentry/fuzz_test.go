package raftentry

import (
	"strings"
	"testing"
)

func FuzzBatch(f *testing.F) {
	f.Add(OpenEpoch(3))
	b := make([]byte, HeaderBytes)
	PutHeader(b, Header{Kind: KindCommands, Epoch: 1, Seq: 2, Commands: 2})
	f.Add(append(b, "\x03\x00\x00\x00one\x07\x00\x00\x00another"...))
	f.Fuzz(func(t *testing.T, payload []byte) {
		defer func() {
			if p := recover(); p != nil {
				if text, ok := p.(string); !ok || !strings.HasPrefix(text, "replicate: ") {
					panic(p)
				}
			}
		}()
		h := ParseHeader(payload)
		total := 0
		for _, e := range Commands(nil, payload, h, 5, 1) {
			total += len(e.Cmd)
		}
		if total > len(payload) {
			t.Fatalf("%d bytes of commands out of %d", total, len(payload))
		}
	})
}
