//go:build !linux || arm

package storage

import "os"

func writeBack(*os.File, int64, int64) error { return nil }
