//go:build !linux || !(amd64 || arm64)

package storage

import "os"

func evict(*os.File) {}
