package offline

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"

	"github.com/boursemq/bourse/storage"
)

// Dragonboat wraps a snapshot in a file that only its internal packages read, and they panic at a wrong checksum:
//
//	header    1024 bytes, which say that nothing is compressed
//	blocks    each up to 2 MiB, and their CRC-32, big endian. The first 16 bytes say that there are no client sessions.
//	tail      16 bytes
const (
	fileHeaderBytes  = 1024
	fileBlockBytes   = 2 << 20
	fileSessionBytes = 16
	fileTailBytes    = 16
)

// snapshotFileReader reads what fsm.Replica.SaveSnapshot has written into such a file.
type snapshotFileReader struct {
	file    *os.File
	at, end int64
	block   []byte
	unread  bytes.Reader
	err     error // kept, since package fsm reports some errors only as text
}

// openSnapshotFile returns a *storage.CorruptError if the file is missing or too short.
func openSnapshotFile(path string) (*snapshotFileReader, error) {
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, &storage.CorruptError{File: path, Wanted: "a snapshot", Found: "no file"}
	}
	if err != nil {
		return nil, err
	}
	r := &snapshotFileReader{file: f, at: fileHeaderBytes}
	r.end, err = f.Seek(0, io.SeekEnd)
	if err == nil {
		r.end -= fileTailBytes
		_, err = io.ReadFull(r, make([]byte, fileSessionBytes))
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = &storage.CorruptError{File: path, Wanted: "a snapshot", Found: "the end of the file"}
	}
	if err != nil {
		_ = f.Close()
		return nil, err
	}
	return r, nil
}

// Read implements io.Reader.
func (r *snapshotFileReader) Read(p []byte) (int, error) {
	if r.unread.Len() == 0 && r.at < r.end && r.err == nil {
		r.err = r.next()
	}
	if r.err != nil {
		return 0, r.err
	}
	return r.unread.Read(p)
}

func (r *snapshotFileReader) next() error {
	size := min(r.end-r.at, fileBlockBytes+crc32.Size)
	if r.block == nil {
		r.block = make([]byte, size)
	}
	b := r.block[:size]
	if _, err := r.file.ReadAt(b, r.at); err != nil {
		return fmt.Errorf("read a snapshot: %w", err)
	}
	n := len(b) - crc32.Size
	if n <= 0 || crc32.ChecksumIEEE(b[:n]) != binary.BigEndian.Uint32(b[n:]) {
		return &storage.CorruptError{File: r.file.Name(), Offset: r.at, Wanted: "a snapshot", Found: "a wrong checksum of the next 2 MiB"}
	}
	r.unread.Reset(b[:n])
	r.at += size
	return nil
}
