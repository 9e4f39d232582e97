package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// ErrBadChecksum is the error of ReadFeatures for a corrupt file.
var ErrBadChecksum = errors.New("wrong checksum")

// ReadFeatures returns the features that the cluster of a directory requires. The file has a checksum, and then one name on each line.
// A missing file lists none.
func ReadFeatures(dir string) ([]string, error) {
	file, err := os.ReadFile(filepath.Join(dir, FeaturesFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	text, ok := withoutChecksum(file)
	if !ok {
		return nil, ErrBadChecksum
	}
	return strings.Fields(string(text)), nil
}

// WriteFeatures replaces the list of required features, atomically and durably.
func WriteFeatures(dir string, names []string) error {
	var text []byte
	for _, name := range names {
		text = append(text, name+"\n"...)
	}
	return ReplaceFile(filepath.Join(dir, FeaturesFile), withChecksum(text))
}
