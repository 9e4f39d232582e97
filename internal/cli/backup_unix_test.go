//go:build unix

package cli

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// A file stands for a directory that cannot be listed, since permissions do not stop root.
func TestNoBackupWithoutTheListOfVirtualHosts(t *testing.T) {
	p := sharing(t, filled(t))
	p.at = "unix:" + p.dir
	require.NoError(t, os.WriteFile(filepath.Join(p.dir, "vhosts"), nil, 0o600))
	p.fails("list the virtual hosts", "backup", t.TempDir())
}
