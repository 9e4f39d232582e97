package replicate

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestDirWatch(t *testing.T) {
	l, dir := newChecker(t), t.TempDir()
	path := filepath.Join(dir, "1"+segmentSuffix)
	l.ok(errors.Join(os.WriteFile(path, nil, 0o600), os.WriteFile(path+".copy", nil, 0o600)))
	var d dirWatch
	l.equal("false false true", d.replaced(path), d.replaced(path), d.hasSegment(dir))
	l.ok(os.Rename(path+".copy", path))
	l.equal("true true", d.replaced(path), d.hasSegment(dir))
	l.ok(os.Remove(path))
	l.equal("true false", d.replaced(path), d.hasSegment(dir))
}
