package offsite

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/klauspost/compress/s2"

	"github.com/boursemq/bourse/internal/offsite/logcopy"
	"github.com/boursemq/bourse/internal/wire"
)

// The objects of a chain, with numbers in hexadecimal:
//
//	probe                      exists, so that creating it must fail
//	probes/...                 what else a start needs to test the store; see probe.go
//	log/NUMBER                 a link or a claim; the 16 digits are those of the inverted number, so the newest is listed first
//	base/NUMBER-ID/PART        a base that was begun before that link: a backup (storage/backup.go) as an S2 stream, cut into parts
//
// A link or a claim is:
//
//	magic    8 bytes: "bourselk"
//	version  1 byte: 1
//	header   the fields of link in their order: integers as uvarints, times as varints of Unix nanoseconds, the label with its length
//	records  the records of the log from From to End as an S2 stream, without the headers of segments; nothing if there are none
//	hash     32 bytes: the SHA-256 of all that precedes it
const (
	probeName   = "probe"
	linkPrefix  = "log/"
	basePrefix  = "base/"
	linkMagic   = "bourselk"
	linkVersion = 1
	blockBytes  = 256 << 10 // of an S2 stream, which bounds the memory of its reader
)

// link is an object under log/. A claim has only Flags, Number and Run.
type link struct {
	Flags  flags
	Number uint64
	Run    uint64 // random; the time from a start of a broker to its end
	Chain  uint64 // random
	Opened uint64 // the link after the claim of this run; all numbers from there to Number are links
	Floor  uint64 // retention has deleted the links before this one
	Good   uint64 // if the link is incomplete: the last one that is not, or 0
	Weight uint64 // of the links since the base; see Tuned.LinkWeight
	Time   time.Time
	From   logcopy.Cursor
	End    logcopy.Cursor
	Base   base
	Before hash   // that of the previous link, not counting claims
	Label  []byte // the file LABEL; only in the links that begin or end a run or name a new base

	records []byte // compressed
	hash    hash
}

type hash [sha256.Size]byte

type flags uint64

const (
	isClaim flags = 1 << iota
	// waits says that the confirms of the run wait for their upload.
	waits
	// lossless says that the chain up to this link has all that is confirmed before the next link exists.
	lossless
	// jumps says that the link does not continue the previous one, but a base.
	jumps
	// incomplete says that the link cannot be restored, because the base that it continues is not uploaded yet.
	incomplete
	// rewound is logcopy.Survey.Rewound.
	rewound

	knownFlags = rewound<<1 - 1
)

func (l *link) is(f flags) bool { return l.Flags&f == f }

// precedesFirstBase reports whether no link up to l can be restored.
func (l *link) precedesFirstBase() bool { return l.is(incomplete) && l.Good == 0 }

func (l *link) set(f flags, on bool) {
	l.Flags &^= f
	if on {
		l.Flags |= f
	}
}

// base describes a backup. A chain that began with an empty log needs none, and has a base without parts.
type base struct {
	Number, ID uint64 // its name
	Parts      uint64
	Bytes      uint64 // before compression
	First      uint64 // the first link that can have records after Mark
	Mark       logcopy.Cursor
	Time       time.Time // that of the first link that names it
}

func (b *base) prefix() string { return fmt.Sprintf("%s%016x-%016x/", basePrefix, b.Number, b.ID) }

func (b *base) partName(i uint64) string { return fmt.Sprintf("%s%08x", b.prefix(), i) }

// LinkName returns the name of the link or claim with that number.
func LinkName(number uint64) string { return fmt.Sprintf("%s%016x", linkPrefix, ^number) }

func parseLinkName(name string) (number uint64, ok bool) {
	inverted, err := strconv.ParseUint(strings.TrimPrefix(name, linkPrefix), 16, 64)
	number = ^inverted
	return number, err == nil && number > 0 && number < 1<<62 && name == LinkName(number)
}

func readUvarints(r *wire.Reader, into ...*uint64) {
	for _, v := range into {
		*v = r.Uvarint()
	}
}

func appendCursor(dst []byte, c logcopy.Cursor) []byte {
	return wire.AppendUvarints(dst, uint64(c.Segment), uint64(c.Offset), c.Next)
}

func readCursor(r *wire.Reader) logcopy.Cursor {
	return logcopy.Cursor{Segment: uint32(r.Uvarint()), Offset: uint32(r.Uvarint()), Next: r.Uvarint()}
}

// encode returns the object, and sets l.hash.
func (l *link) encode() []byte {
	b := make([]byte, 0, 256+len(l.Label)+len(l.records))
	b = append(append(b, linkMagic...), linkVersion)
	b = wire.AppendUvarints(b, uint64(l.Flags), l.Number, l.Run)
	if !l.is(isClaim) {
		b = wire.AppendUvarints(b, l.Chain, l.Opened, l.Floor, l.Good, l.Weight)
		b = wire.AppendVarint(b, l.Time.UnixNano())
		b = appendCursor(appendCursor(b, l.From), l.End)
		b = wire.AppendUvarints(b, l.Base.Number, l.Base.ID, l.Base.Parts, l.Base.Bytes, l.Base.First)
		b = wire.AppendVarint(appendCursor(b, l.Base.Mark), l.Base.Time.UnixNano())
		b = wire.AppendBytes(append(b, l.Before[:]...), l.Label)
		b = append(b, l.records...)
	}
	l.hash = sha256.Sum256(b)
	return append(b, l.hash[:]...)
}

// decodeLink decodes an object, which name stands for in errors. The result refers to data.
func decodeLink(name string, data []byte) (*link, error) {
	body, ours := bytes.CutPrefix(data, []byte(linkMagic))
	switch {
	case !ours || len(body) <= sha256.Size:
		return nil, corrupt(name, "it is no link, or is truncated")
	case body[0] > linkVersion:
		return nil, refusal("%s in the bucket has format %d, this release reads %d; use a later release", name, body[0], linkVersion)
	}
	l := &link{hash: sha256.Sum256(data[:len(data)-sha256.Size])}
	if !bytes.HasSuffix(data, l.hash[:]) {
		return nil, corrupt(name, "its checksum does not match")
	}
	r := wire.NewReader(body[1 : len(body)-sha256.Size])
	readUvarints(&r, (*uint64)(&l.Flags), &l.Number, &l.Run)
	if l.Flags > knownFlags {
		return nil, refusal("%s in the bucket was written by a later release; use that release", name)
	}
	if !l.is(isClaim) {
		readUvarints(&r, &l.Chain, &l.Opened, &l.Floor, &l.Good, &l.Weight)
		l.Time = time.Unix(0, r.Varint())
		l.From = readCursor(&r)
		l.End = readCursor(&r)
		readUvarints(&r, &l.Base.Number, &l.Base.ID, &l.Base.Parts, &l.Base.Bytes, &l.Base.First)
		l.Base.Mark = readCursor(&r)
		l.Base.Time = time.Unix(0, r.Varint())
		copy(l.Before[:], r.Fixed(sha256.Size))
		l.Label = r.Bytes()
		l.records = r.Rest()
	}
	if r.Done() != nil || !l.is(isClaim) && !l.isConsistent() {
		return nil, corrupt(name, "its header is invalid")
	}
	return l, nil
}

// isConsistent reports whether the numbers in l are in the order on which the loops over a chain rely.
func (l *link) isConsistent() bool {
	return 0 < l.Opened && l.Opened <= l.Number && 0 < l.Floor && l.Floor <= l.Base.First && l.Base.First <= l.Number && l.Good < l.Number &&
		0 < l.From.Next && l.From.Next <= l.End.Next
}

func newCompressor(w io.Writer) *s2.Writer {
	return s2.NewWriter(w, s2.WriterConcurrency(1), s2.WriterBlockSize(blockBytes))
}

func newDecompressor(r io.Reader) *s2.Reader {
	return s2.NewReader(r, s2.ReaderMaxBlockSize(blockBytes))
}

func randomID() uint64 {
	var b [8]byte
	_, _ = rand.Read(b[:]) // it never fails
	return max(binary.LittleEndian.Uint64(b[:]), 1)
}

// Info describes a link or a claim, for tests.
type Info struct {
	Claim, Restorable, Lossless bool
	Number                      uint64
	Time                        time.Time
	Base                        string // the prefix of its parts; empty if the link needs none
}

// Inspect describes an object under log/.
func Inspect(data []byte) (Info, error) {
	l, err := decodeLink("the object", data)
	if err != nil {
		return Info{}, err
	}
	info := Info{
		Claim: l.is(isClaim), Restorable: l.Flags&(isClaim|incomplete) == 0, Lossless: l.is(lossless), Number: l.Number, Time: l.Time,
	}
	if l.Base.Parts > 0 {
		info.Base = l.Base.prefix()
	}
	return info, nil
}
