package datadir

import (
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/windows"

	"github.com/boursemq/bourse"
)

// LockForReading opens the file that a node holds without sharing it. No node can start while it is open.
func LockForReading(path string) (io.Closer, error) {
	f, err := os.Open(path)
	if errors.Is(err, windows.ERROR_SHARING_VIOLATION) {
		return nil, fmt.Errorf("%w: another process has locked %s", bourse.ErrDirInUse, path)
	}
	if err != nil {
		return nil, err
	}
	return f, nil
}
