package storage

import (
	"errors"
	"io/fs"

	"github.com/boursemq/bourse/internal/offsite/logcopy"
)

const (
	labelName     = "LABEL"
	clockName     = "CLOCK"
	maxLabelBytes = 64 << 10
)

func init() {
	logcopy.ClockNoteOf = func(log any) (read func() ([]byte, error), replace func([]byte) error) {
		l, _ := log.(*Log)
		read = func() ([]byte, error) { return l.dir.readSmallFile(clockName) }
		return read, func(note []byte) error { return l.dir.replaceSmallFile(clockName, note) }
	}
}

// Label returns what SetLabel has last stored in the directory, or nil.
func (l *Log) Label() ([]byte, error) { return l.dir.readSmallFile(labelName) }

// readSmallFile returns up to maxLabelBytes of a file, or nil if it does not exist.
func (d *directory) readSmallFile(name string) ([]byte, error) {
	f, err := d.openEvicting(d.join(name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }() // nothing was written
	size, err := f.Size()
	if err != nil || size == 0 {
		return nil, err
	}
	content := make([]byte, min(size, maxLabelBytes))
	_, err = f.ReadAt(content, 0)
	return content, err
}

// SetLabel atomically replaces a file of up to 64 KiB in which the owner describes the directory, and makes it durable. The label is not
// part of a backup. SetLabel must not run concurrently with itself or with Close.
func (l *Log) SetLabel(content []byte) error { return l.dir.replaceSmallFile(labelName, content) }

func (d *directory) replaceSmallFile(name string, content []byte) error {
	err := d.replaceFile(d.join(name), func(f File) error {
		_, err := f.WriteAt(content, 0)
		return err
	})
	if err != nil {
		return err
	}
	return d.sync()
}

// Fsynced returns the sequence number up to which all records are durable.
func (l *Log) Fsynced() uint64 { return l.syncer.lastFsynced() }

// Recovered returns the sequence number at which Replay found the end of the log. It is at least what Fsynced had returned before.
func (l *Log) Recovered() uint64 { return l.appender.recovered }
