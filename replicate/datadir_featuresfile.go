package replicate

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// errBadChecksum is the error of readFeatures for a corrupt file.
var errBadChecksum = errors.New("wrong checksum")

// readFeatures returns the features that the cluster of a directory requires. The file has a checksum, and then one name on each line.
// A missing file lists none.
func readFeatures(dir string) ([]string, error) {
	file, err := os.ReadFile(filepath.Join(dir, featuresFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	text, ok := checked(file)
	if !ok {
		return nil, errBadChecksum
	}
	return strings.Fields(string(text)), nil
}

// writeFeatures replaces the list of required features, atomically and durably.
func writeFeatures(dir string, names []string) error {
	var text []byte
	for _, name := range names {
		text = append(text, name+"\n"...)
	}
	return replaceFile(filepath.Join(dir, featuresFile), withChecksum(text))
}
