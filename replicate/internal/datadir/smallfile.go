package datadir

import (
	"bytes"
	"cmp"
	"fmt"
	"hash/crc32"

	"github.com/boursemq/bourse/storage"
)

// withChecksum puts a line with the CRC-32 of body before it.
func withChecksum(body []byte) []byte {
	return fmt.Appendf(nil, "%08x\n%s", crc32.ChecksumIEEE(body), body)
}

// withoutChecksum undoes withChecksum.
func withoutChecksum(file []byte) (body []byte, ok bool) {
	_, body, _ = bytes.Cut(file, []byte("\n"))
	return body, bytes.Equal(file, withChecksum(body))
}

// createFile is CreateOwned for the node's own small files, which must be written on a full disk too.
func createFile(name string) (storage.File, error) {
	f := smallFile{name: name}
	if err := withBallast(name, 0, func() (err error) { f.File, err = CreateOwned(name); return err }); err != nil {
		faultsOf(name).Shortages.Note(err)
		return nil, err
	}
	return f, nil
}

// writeFile writes b at the start of the file that open returns, and syncs it.
func writeFile(open func(string) (storage.File, error), path string, b []byte) error {
	f, err := open(path)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(b, 0)
	if err == nil {
		err = f.Sync()
	}
	return cmp.Or(err, f.Close())
}

// ReplaceFile gives one of the node's small files the content b, atomically and durably.
func ReplaceFile(path string, b []byte) error {
	if err := writeFile(createFile, path+".tmp", b); err != nil {
		return err
	}
	return Rename(path+".tmp", path)
}

func openFile(name string) (storage.File, error) {
	return InDir(name, func(root storage.Root) (storage.File, error) { return root.Open(name) })
}

type smallFile struct {
	storage.File
	name string
}

// WriteAt implements storage.File.
func (f smallFile) WriteAt(b []byte, at int64) (n int, _ error) {
	err := withBallast(f.name, len(b), func() (err error) { n, err = f.File.WriteAt(b, at); return err })
	return n, err
}
