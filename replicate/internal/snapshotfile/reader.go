package snapshotfile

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

// Reader reads what fsm.Replica.SaveSnapshot has written into Dragonboat's file.
type Reader struct {
	file    *os.File
	at, end int64
	block   []byte
	unread  bytes.Reader
	err     error
}

// Open returns a *storage.CorruptError if the file is missing or too short.
func Open(path string) (*Reader, error) {
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, &storage.CorruptError{File: path, Wanted: "a snapshot", Found: "no file"}
	}
	if err != nil {
		return nil, err
	}
	r := &Reader{file: f, at: HeaderBytes}
	r.end, err = f.Seek(0, io.SeekEnd)
	if err == nil {
		r.end -= tailBytes
		_, err = io.ReadFull(r, make([]byte, sessionBytes))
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
func (r *Reader) Read(p []byte) (int, error) {
	if r.unread.Len() == 0 && r.at < r.end && r.err == nil {
		r.err = r.next()
	}
	if r.err != nil {
		return 0, r.err
	}
	return r.unread.Read(p)
}

// Err returns the error that has ended Read, or nil. Package fsm reports some errors only as text.
func (r *Reader) Err() error { return r.err }

// Close closes the file.
func (r *Reader) Close() error { return r.file.Close() }

func (r *Reader) next() error {
	size := min(r.end-r.at, blockBytes+crc32.Size)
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
