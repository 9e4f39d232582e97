package replicate

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/boursemq/bourse/internal/test/enginetest"
)

// encodeBatch returns a Raft entry with commands of an epoch or a stream.
func encodeBatch(epoch, seq uint64, cmds ...[]byte) []byte {
	h := header{kind: batchCommands, epoch: epoch, seq: seq, commands: uint32(len(cmds))}
	if epoch&streamBit != 0 {
		h.kind = batchStreamed
	}
	b := make([]byte, batchHeader)
	putHeader(b, h)
	for _, cmd := range cmds {
		b = append(binary.LittleEndian.AppendUint32(b, uint32(len(cmd))), cmd...)
	}
	return b
}

// sealed returns a Raft entry with one command of enginetest for each id. The machine keeps the commands with even ids.
func sealed(epoch, seq uint64, ids ...uint64) []byte {
	var cmds [][]byte
	for _, id := range ids {
		cmds = append(cmds, enginetest.Command(id, 20+int(id%50), id%2 == 0))
	}
	return encodeBatch(epoch, seq, cmds...)
}

// kitBody returns the body of message number i. Bodies differ in content and in size.
func kitBody(i int) []byte { return bytes.Repeat(fmt.Appendf(nil, "body %d;", i), 1+i%150) }
