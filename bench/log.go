package bench

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"sync"
)

const (
	logHeader    = 16      // checksum, length, sequence
	bufferAtOnce = 1 << 20 // of zeros, while a file is prepared
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// groupLog appends records to one preallocated file, whose blocks were all written before. It commits in groups: one write
// and one sync store many records, and the next batch fills during the sync. M is the value that complete receives when a
// record is on disk. The methods may be called concurrently.
type groupLog[M any] struct {
	file     *os.File                     // file, size, complete and stopped do not change after openLog
	size     int64                        // of the file; at its end the log starts over
	complete func(waiters []M, err error) // called by write; err is how the write or the sync ended
	stopped  chan struct{}                // closed by write

	mu      sync.Mutex // guards the fields below
	work    sync.Cond  // write waits until open has records or closing is set
	open    *logBatch[M]
	idle    *logBatch[M] // for reuse
	seq     uint64       // of the last record
	at      int64        // where the next batch goes
	used    int64        // bytes of the records since startOver, and bytes reserved for later ones
	closing bool
	err     error // of the file; after an error nothing is confirmed
}

// recordSizes holds the bytes that the broker writes for a publish and an ack, with headers and padding.
type recordSizes struct{ publish, ack int }

type logBatch[M any] struct {
	buf     []byte
	waiters []M   // passed to complete after the sync; if empty, the batch is written but not fsynced
	at      int64 // where it goes
}

// openLog creates a file in dir and writes all its blocks.
func openLog[M any](dir, name string, size int64, complete func([]M, error)) (*groupLog[M], error) {
	file, err := os.OpenFile(filepath.Join(dir, name), os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, err
	}
	zeros := make([]byte, bufferAtOnce)
	for at := int64(0); at < size && err == nil; at += int64(len(zeros)) {
		_, err = file.WriteAt(zeros, at)
	}
	if err == nil {
		err = file.Sync()
	}
	if err != nil {
		file.Close()
		return nil, fmt.Errorf("prepare %s: %w", name, err)
	}
	l := &groupLog[M]{file: file, size: size, complete: complete, stopped: make(chan struct{})}
	l.open = &logBatch[M]{}
	l.idle = &logBatch[M]{}
	l.work.L = &l.mu
	go l.write() // ends by close, which waits for it
	return l, nil
}

// close writes the remaining records and removes the file.
func (l *groupLog[M]) close() error {
	l.mu.Lock()
	l.closing = true
	l.work.Signal()
	l.mu.Unlock()
	<-l.stopped
	closeErr := l.file.Close()
	removeErr := os.Remove(l.file.Name())
	return cmp.Or(l.err, closeErr, removeErr)
}

// startOver puts the next batch at the beginning of the file.
func (l *groupLog[M]) startOver() {
	l.mu.Lock()
	l.at = 0
	l.used = int64(len(l.open.buf))
	l.mu.Unlock()
}

// reserveLocked reserves n bytes of the file for later records. It returns false if the file has less space left.
func (l *groupLog[M]) reserveLocked(n int) bool {
	if l.used+int64(n) > l.size {
		return false
	}
	l.used += int64(n)
	return true
}

// appendLocked adds a record of size bytes that holds body.
func (l *groupLog[M]) appendLocked(size int, seq uint64, body []byte) {
	from := len(l.open.buf)
	if from+size > cap(l.open.buf) {
		grown := make([]byte, from, 2*(from+size))
		copy(grown, l.open.buf)
		l.open.buf = grown
	}
	l.open.buf = l.open.buf[:from+size]
	r := l.open.buf[from:]
	binary.LittleEndian.PutUint32(r[4:], uint32(len(body)))
	binary.LittleEndian.PutUint64(r[8:], seq)
	copy(r[logHeader:], body)
	binary.LittleEndian.PutUint32(r, crc32.Checksum(r[4:], castagnoli))
}

// write writes one batch after another. It syncs a batch if it has waiters, and then calls complete. Meanwhile the next batch fills.
func (l *groupLog[M]) write() {
	defer close(l.stopped)
	for {
		l.mu.Lock()
		for len(l.open.buf) == 0 && !l.closing {
			l.work.Wait()
		}
		b, err := l.open, l.err
		if len(b.buf) == 0 {
			l.mu.Unlock()
			return
		}
		if l.at+int64(len(b.buf)) > l.size {
			l.at = 0
		}
		b.at = l.at
		l.at += int64(len(b.buf))
		l.open = l.idle
		l.mu.Unlock()
		if err == nil {
			err = l.flush(b)
		}
		l.complete(b.waiters, err)
		clear(b.waiters)
		b.buf = b.buf[:0]
		b.waiters = b.waiters[:0]
		l.mu.Lock()
		l.idle = b
		l.err = err
		l.mu.Unlock()
	}
}

func (l *groupLog[M]) flush(b *logBatch[M]) error {
	if _, err := l.file.WriteAt(b.buf, b.at); err != nil || len(b.waiters) == 0 {
		return err
	}
	return datasync(l.file)
}
