package datadir

import (
	"bytes"
	"cmp"
	"compress/flate"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/boursemq/bourse/replicate/internal/identity"
	"github.com/boursemq/bourse/storage"
)

// The file IDENTITY holds a node's identity.Record. It has two slots, which are overwritten in turn. So a crash leaves the previous record,
// and a write needs no free space. A slot is:
//
//	magic     8 bytes; the last one is the version
//	checksum  4 bytes, CRC-32C of the rest
//	length    4 bytes
//	sequence  8 bytes; the slot with the higher one counts
//	record    JSON; in version 2 deflated, which a record needs from about 30 members on
const (
	recordMagic   = "bourseI1"
	deflatedMagic = "bourseI2"
	slotHeader    = len(recordMagic) + 16
	slotBytes     = 8 << 10
)

// IdentityStore is the open file. One goroutine at a time uses it.
type IdentityStore struct {
	dir  string
	file storage.File // nil if there is none, or it is corrupt
	seq  uint64

	deflater *flate.Writer // nil until it is needed
}

// NewIdentityStore returns the file of a directory. It touches nothing: Read opens the file, and Write creates it if necessary.
func NewIdentityStore(dir string) *IdentityStore { return &IdentityStore{dir: dir} }

// IsOpen reports whether Read or Write has opened the file.
func (f *IdentityStore) IsOpen() bool { return f.file != nil }

// Read opens the file. found is false if there is none.
func (f *IdentityStore) Read() (r identity.Record, found bool, _ error) {
	path := filepath.Join(f.dir, IdentityFile)
	file, err := openFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return r, false, nil
	}
	if err != nil {
		return r, false, err
	}
	b := make([]byte, 2*slotBytes)
	_, err = file.ReadAt(b, 0)
	if errors.Is(err, io.EOF) {
		err = nil // if the file is too short, the checksums fail
	}
	newest, seq, known := newestSlot(b)
	if !known {
		err = fmt.Errorf("%w: %s was written by a newer release", storage.ErrForeign, path)
	}
	if err == nil && json.Unmarshal(newest, &r) != nil {
		err = &storage.CorruptError{File: path, Wanted: "the identity of the node", Found: "no valid record"}
	}
	if err != nil {
		_ = file.Close()
		return identity.Record{}, true, err
	}
	// A process that was killed may have left the record in the page cache. If that were announced and then lost in a power cut, the
	// directory would look restored. An error must not keep the node from starting; the next write reports it.
	_ = file.Sync()
	f.file = file
	f.seq = seq
	return r, true, nil
}

// newestSlot returns the record and the sequence of the newest intact slot in b, which has at least the length of two slots. known is
// false if a slot has the version of a newer release.
func newestSlot(b []byte) (newest []byte, last uint64, known bool) {
	for slot := range slices.Chunk(b[:2*slotBytes], slotBytes) {
		head := slot[len(recordMagic):]
		length, seq := binary.LittleEndian.Uint32(head[4:]), binary.LittleEndian.Uint64(head[8:])
		switch {
		case !bytes.HasPrefix(slot, []byte(recordMagic[:len(recordMagic)-1])), length > uint32(slotBytes-slotHeader):
		case crc32.Checksum(head[4:16+length], castagnoli) != binary.LittleEndian.Uint32(head):
		case bytes.HasPrefix(slot, []byte(deflatedMagic)):
			if seq > last {
				last = seq
				newest = inflate(head[16 : 16+length])
			}
		case !bytes.HasPrefix(slot, []byte(recordMagic)):
			return nil, 0, false
		case seq > last:
			last = seq
			newest = head[16 : 16+length]
		}
	}
	return newest, last, true
}

// Write stores a record durably. After an error, the previous record is still valid.
func (f *IdentityStore) Write(r identity.Record) error {
	text, err := json.Marshal(r)
	magic := recordMagic
	if len(text) > slotBytes-slotHeader {
		text = f.deflate(text)
		magic = deflatedMagic
	}
	if err != nil || len(text) > slotBytes-slotHeader {
		return cmp.Or(err, fmt.Errorf("the identity of the node takes %d bytes, the limit is %d", len(text), slotBytes-slotHeader))
	}
	if f.Overwritten() { // a new record would make the copy look current
		return fmt.Errorf("another program has overwritten %s", filepath.Join(f.dir, IdentityFile))
	}
	seq := f.seq + 1
	rest := append(binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint32(nil, uint32(len(text))), seq), text...)
	slot := append(binary.LittleEndian.AppendUint32([]byte(magic), crc32.Checksum(rest, castagnoli)), rest...)
	at := int64(seq%2) * slotBytes
	if f.file == nil {
		err = f.create(slot, at)
	} else {
		_, err = f.file.WriteAt(slot, at)
		if err == nil {
			err = f.file.Sync()
		}
	}
	if err == nil {
		f.seq = seq
	}
	return err
}

func (f *IdentityStore) deflate(text []byte) []byte {
	var out bytes.Buffer
	if f.deflater == nil {
		f.deflater, _ = flate.NewWriter(nil, flate.BestSpeed) // the level is valid
	}
	f.deflater.Reset(&out)
	_, _ = f.deflater.Write(text) // a bytes.Buffer does not fail
	_ = f.deflater.Close()
	return out.Bytes()
}

// inflate undoes deflate. It returns no error, because the caller finds that the result of corrupt input is not JSON.
func inflate(deflated []byte) []byte {
	text, _ := io.ReadAll(io.LimitReader(flate.NewReader(bytes.NewReader(deflated)), 1<<20))
	return text
}

// Overwritten reports whether the open file lacks the last record, as it does after a backup was copied over it.
func (f *IdentityStore) Overwritten() bool {
	if f.file == nil {
		return false
	}
	var seq [8]byte
	_, err := f.file.ReadAt(seq[:], int64(f.seq%2)*slotBytes+int64(slotHeader-len(seq)))
	return errors.Is(err, io.EOF) || err == nil && binary.LittleEndian.Uint64(seq[:]) != f.seq
}

// create writes both slots in full, so that their blocks are allocated.
func (f *IdentityStore) create(slot []byte, at int64) error {
	path, b := filepath.Join(f.dir, IdentityFile), make([]byte, 2*slotBytes)
	copy(b[at:], slot)
	err := ReplaceFile(path, b)
	if err != nil {
		return err
	}
	f.file, err = openFile(path)
	return err
}

// Close closes the file. A later Read opens it again.
func (f *IdentityStore) Close() {
	if f.file != nil {
		_ = f.file.Close()
		f.file = nil
	}
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// ReadIdentity is IdentityStore.Read for a file that must not be opened for writing.
func ReadIdentity(dir string) (r identity.Record, found bool, _ error) {
	path := filepath.Join(dir, IdentityFile)
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return r, false, nil
	}
	if err != nil {
		return r, false, err
	}
	b = append(b, make([]byte, 2*slotBytes)...) // if the file is too short, the checksums fail
	newest, _, known := newestSlot(b)
	if !known {
		return r, true, ErrNewerRelease
	}
	if json.Unmarshal(newest, &r) != nil {
		err = &storage.CorruptError{File: path, Wanted: "the identity of the node", Found: "no valid record"}
	}
	return r, true, err
}
