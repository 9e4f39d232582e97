package storage

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/test/testenv"
)

// Goal: errors mean the same on all systems, and say things once. Method: errors as the systems return them, and full disks.

func TestErrorsOfWindows(t *testing.T) {
	for _, c := range []struct {
		number                   syscall.Errno
		full, isOutOfDescriptors bool
	}{
		{number: 112, full: true},                         // ERROR_DISK_FULL
		{number: 39, full: true},                          // ERROR_HANDLE_DISK_FULL
		{number: 1295, full: true},                        // ERROR_DISK_QUOTA_EXCEEDED
		{number: 4, full: true, isOutOfDescriptors: true}, // ERROR_TOO_MANY_OPEN_FILES
		{number: 5},    // ERROR_ACCESS_DENIED
		{number: 32},   // ERROR_SHARING_VIOLATION
		{number: 1117}, // ERROR_IO_DEVICE
	} {
		err := fmt.Errorf("wrapped: %w", &os.PathError{Op: "write", Path: "x", Err: c.number})
		require.Equal(t, c.full, isFullOn("windows", err), "%d", c.number)
		require.Equal(t, c.isOutOfDescriptors, isOutOfDescriptorsOn("windows", err), "%d", c.number)
		require.False(t, isFullOn("linux", err), "%d is another error there", c.number)
	}
}

// Callers say that the disk is full before they give the text of the error.
func TestDiskFullIsSaidOnce(t *testing.T) {
	const prefix = "disk full"
	once := func(what string, err error) {
		t.Helper()
		require.ErrorIs(t, err, ErrDiskFull, what)
		require.NotContains(t, strings.ToLower(err.Error()), prefix, what)
	}
	for _, minFree := range []int64{0, 4 * testSegment} {
		fs, a := &MemFS{}, newApp()
		fs.SetCapacity(12 * testSegment)
		require.NoError(t, a.open("d", Options{FS: fs, SegmentBytes: testSegment, MinFree: minFree}, nil))
		var err error
		testenv.Within("filling", func() {
			for err == nil {
				err = a.append(op{size: 300, sync: true})
				require.NoError(t, a.wait())
			}
		})
		once("append", err)
		once("append of a large record", a.log.Append(1, true, raw(make([]byte, 20*testSegment))))
		once("checkpoint", a.log.WriteCheckpoint(a.log.Mark(), bytes.NewReader(make([]byte, 20*testSegment))))
		require.NoError(t, a.log.Close())
	}
	fs := &MemFS{}
	fs.SetCapacity(testSegment / 2)
	_, err := Open("d", Options{FS: fs, SegmentBytes: testSegment})
	once("open", err)
	fs = &MemFS{}
	fs.SetCapacity(100)
	once("restore", Restore(fs, "e", bytes.NewReader(smallBackup(t))))
	once("no space for the reserve", errNoReserve)
}

// Descriptors can run out before a new log has its reserve. That is no lack of bytes, so neither data nor the room for acks may be freed.
func TestNoDescriptorForTheReserve(t *testing.T) {
	fs := &FaultFS{FS: &MemFS{}, Rule: func(op, name string, _ int) error {
		if op == "create" && strings.Contains(name, reserveName) {
			return syscall.EMFILE
		}
		return nil
	}}
	a := newApp()
	require.NoError(t, a.open("d", Options{FS: fs, SegmentBytes: testSegment}, nil))
	defer func() { require.NoError(t, a.log.Close()) }()
	testenv.Until(t, a.log.Scarce, "the preallocator fails")

	require.ErrorIs(t, a.append(op{size: 300, sync: true}), ErrNoDescriptor)
	require.Positive(t, a.log.Headroom())
	require.EqualValues(t, testSegment, a.log.spares.list()[0].size, "the spare keeps its size")
}
