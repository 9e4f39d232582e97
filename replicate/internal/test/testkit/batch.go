package testkit

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/boursemq/bourse/internal/test/enginetest"
	"github.com/boursemq/bourse/replicate/internal/raftentry"
)

// EncodeBatch returns a Raft entry with commands of an epoch or a stream.
func EncodeBatch(epoch, seq uint64, cmds ...[]byte) []byte {
	h := raftentry.Header{Kind: raftentry.KindCommands, Epoch: epoch, Seq: seq, Commands: uint32(len(cmds))}
	if epoch&raftentry.StreamBit != 0 {
		h.Kind = raftentry.KindStreamed
	}
	b := make([]byte, raftentry.HeaderBytes)
	raftentry.PutHeader(b, h)
	for _, cmd := range cmds {
		b = append(binary.LittleEndian.AppendUint32(b, uint32(len(cmd))), cmd...)
	}
	return b
}

// BatchEntry returns a Raft entry with one command of enginetest for each id. The machine keeps the commands with even ids.
func BatchEntry(epoch, seq uint64, ids ...uint64) []byte {
	var cmds [][]byte
	for _, id := range ids {
		cmds = append(cmds, enginetest.Command(id, 20+int(id%50), id%2 == 0))
	}
	return EncodeBatch(epoch, seq, cmds...)
}

// Body returns the body of message number i. Bodies differ in content and in size.
func Body(i int) []byte { return bytes.Repeat(fmt.Appendf(nil, "body %d;", i), 1+i%150) }
