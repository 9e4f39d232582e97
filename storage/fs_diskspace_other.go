//go:build !linux && !darwin && !freebsd && !windows

package storage

import (
	"errors"
	"os"
)

func freeBytesOf(*os.File) (int64, error) { return 0, errors.ErrUnsupported }

func diskSpace(string) (free, total int64, _ error) { return 0, 0, errors.ErrUnsupported }
