package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// SettlementsFile holds the acks of a broker that has closed without a quorum. It has a checksum, and then data that only the broker reads.
// That data names its session, so it is harmless beside any other data, and need not move with it.
const SettlementsFile = "settlements+kept"

// ReadSettlements returns the data of SettlementsFile, or nil if there is none.
func ReadSettlements(dir string) ([]byte, error) {
	file, err := os.ReadFile(filepath.Join(dir, SettlementsFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	data, ok := withoutChecksum(file)
	if !ok {
		return nil, ErrBadChecksum
	}
	return data, nil
}

// WriteSettlements replaces SettlementsFile, atomically and durably. With nil it deletes the file.
func WriteSettlements(dir string, data []byte) error {
	path := filepath.Join(dir, SettlementsFile)
	if data == nil {
		return Remove(path)
	}
	_ = disk.Remove(path + ".tmp") // left by a crash
	return ReplaceFile(path, withChecksum(data))
}
