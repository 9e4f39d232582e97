// Package occupy makes a file take disk space, for the files whose only purpose is to be deleted when the disk is full.
package occupy

import "io"

// Allocator is the part of a storage.File that File needs. If it also has the method Taken() int64, that tells the size of its blocks.
type Allocator interface {
	io.WriterAt
	Allocate(size int64) error
}

const pieceBytes = 256 << 10

// File allocates size bytes of disk space to f, whose content may change. Some file systems compress zeros to nothing, or allocate blocks
// only when they are written, as ZFS does. So if f takes too little space, it is filled with incompressible bytes.
func File(f Allocator, size int64) error {
	if err := f.Allocate(size); err != nil {
		return err
	}
	t, ok := f.(interface{ Taken() int64 })
	if !ok || t.Taken() >= size {
		return nil
	}
	b, x := make([]byte, min(size, pieceBytes)), uint64(size)|1
	for at := int64(0); at < size; at += int64(len(b)) {
		b = b[:min(int64(len(b)), size-at)]
		for i := range b {
			x = x*6364136223846793005 + 1442695040888963407
			b[i] = byte(x >> 56)
		}
		if _, err := f.WriteAt(b, at); err != nil {
			return err
		}
	}
	return nil
}
