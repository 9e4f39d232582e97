package raftentry

import "encoding/binary"

// A revived group continues from a replica that may lack the end of the log. Other nodes remember terms and numbers of commands from that
// end, and the missing replicas may still hold elections. So both numbers jump far ahead.
const (
	// RevivalCommands is how many numbers of commands a revival skips.
	RevivalCommands = 1 << 40

	termBits = 32 // of a term within one incarnation of a group
)

// FirstTermOf returns the term with which an incarnation of a group begins, given its layout.Group.Incarnation.
func FirstTermOf(incarnation uint64) uint64 { return incarnation << termBits }

// IncarnationOf returns the incarnation to which a term belongs. The logs of two incarnations may differ in committed entries.
func IncarnationOf(term uint64) uint64 { return term >> termBits }

// Revival encodes the first batch of a revived log, which has one command.
func Revival(cmd []byte) []byte {
	b := make([]byte, HeaderBytes)
	PutHeader(b, Header{Kind: KindRevival, Commands: 1})
	return append(binary.LittleEndian.AppendUint32(b, uint32(len(cmd))), cmd...)
}
