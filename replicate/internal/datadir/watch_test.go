package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

func TestDirWatch(t *testing.T) {
	l, dir := testkit.Check(t), t.TempDir()
	path := filepath.Join(dir, "1"+segmentSuffix)
	l.OK(errors.Join(os.WriteFile(path, nil, 0o600), os.WriteFile(path+".copy", nil, 0o600)))
	var d Watch
	l.Equal("false false true", d.replaced(path), d.replaced(path), d.hasSegment(dir))
	l.OK(os.Rename(path+".copy", path))
	l.Equal("true true", d.replaced(path), d.hasSegment(dir))
	l.OK(os.Remove(path))
	l.Equal("true false", d.replaced(path), d.hasSegment(dir))
}
