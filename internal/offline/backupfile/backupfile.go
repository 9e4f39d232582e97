// Package backupfile reads a backup that may have been compressed since it was written.
package backupfile

import (
	"archive/tar"
	"bufio"
	"bytes"
	"cmp"
	"compress/flate"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
)

// CompressionError says that a backup is compressed in a way that Reader cannot undo.
type CompressionError struct {
	Format  string
	Command string // unpacks a file
}

func (e *CompressionError) Error() string {
	return fmt.Sprintf("the backup is compressed with %s, and only gzip can be read: unpack it first, as with %q", e.Format, e.Command)
}

const (
	gzipMagic     = "\x1f\x8b"
	maxMagicBytes = 6
)

// otherFormats has the first bytes of the formats that are recognised. A backup itself begins with "BACKUP".
var otherFormats = []struct {
	magic string
	CompressionError
}{
	{"\x28\xb5\x2f\xfd", CompressionError{"zstd", "zstd -d FILE"}},
	{"\x50\x2a\x4d\x18", CompressionError{"zstd", "zstd -d FILE"}}, // pzstd begins with a skippable frame
	{"\xfd7zXZ\x00", CompressionError{"xz", "xz -d FILE"}},
	{"\x5d\x00\x00", CompressionError{"lzma", "xz -d FILE"}},
	{"BZh", CompressionError{"bzip2", "bzip2 -d FILE"}},
	{"\x04\x22\x4d\x18", CompressionError{"lz4", "lz4 -d FILE"}},
	{"LZIP", CompressionError{"lzip", "lzip -d FILE"}},
	{"\x89LZO", CompressionError{"lzop", "lzop -d FILE"}},
	{"\x1f\x9d", CompressionError{"compress", "gzip -d FILE"}},
	{"\xff\x06\x00\x00", CompressionError{"S2 or Snappy", "s2d FILE"}},
	{"PK\x03\x04", CompressionError{"zip", "unzip FILE"}},
	{"7z\xbc\xaf\x27\x1c", CompressionError{"7-Zip", "7z x FILE"}},
}

// Reader returns the tar archive in from, which may be gzipped. It reads nothing before its own first Read, and no further ahead than it
// must unless the archive is gzipped.
//
// Read returns a *CompressionError for other compressions. It reports corrupt gzip data as package tar reports a corrupt archive, with
// io.ErrUnexpectedEOF or an error that matches tar.ErrHeader.
func Reader(from io.Reader) io.Reader { return &reader{from: from} }

type reader struct {
	from    io.Reader
	archive io.Reader // nil before the first Read
	err     error     // the first; it is repeated, since bufio.Reader.Peek drops an error
}

func (r *reader) Read(p []byte) (n int, _ error) {
	if r.archive == nil && r.err == nil {
		r.archive, r.err = open(r.from)
	}
	if r.err == nil {
		n, r.err = r.archive.Read(p)
	}
	_, corrupt := errors.AsType[flate.CorruptInputError](r.err)
	if corrupt || errors.Is(r.err, gzip.ErrChecksum) || errors.Is(r.err, gzip.ErrHeader) {
		r.err = corruptGzip(r.err.Error())
	}
	return n, r.err
}

func open(from io.Reader) (io.Reader, error) {
	head, err := io.ReadAll(io.LimitReader(from, maxMagicBytes))
	if err != nil {
		return nil, err
	}
	whole := io.MultiReader(bytes.NewReader(head), from)
	if bytes.HasPrefix(head, []byte(gzipMagic)) {
		buffered := bufio.NewReader(whole)
		member, err := gzip.NewReader(buffered)
		return &gzipMembers{buffered, member}, err
	}
	for _, f := range otherFormats {
		if bytes.HasPrefix(head, []byte(f.magic)) {
			return nil, &f.CompressionError
		}
	}
	return whole, nil
}

// gzipMembers reads the members of a gzip file. Like the program gzip, and unlike the package, it ignores other bytes behind them, such as
// the padding of a block device.
type gzipMembers struct {
	from   *bufio.Reader
	member *gzip.Reader
}

func (g *gzipMembers) Read(p []byte) (int, error) {
	for {
		g.member.Multistream(false)
		n, err := g.member.Read(p)
		if !errors.Is(err, io.EOF) {
			return n, err
		}
		if n > 0 {
			return n, nil // the next call gets io.EOF again
		}
		next, err := g.from.Peek(len(gzipMagic))
		if string(next) != gzipMagic {
			return 0, cmp.Or(err, io.EOF)
		}
		if err := g.member.Reset(g.from); err != nil {
			return 0, err
		}
	}
}

// corruptGzip is the text of an error of package gzip.
type corruptGzip string

func (e corruptGzip) Error() string { return string(e) }

func (corruptGzip) Is(target error) bool { return target == tar.ErrHeader }
