package deployment

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/boursemq/bourse/internal/rabbitmq/amqpdefs"
	"github.com/boursemq/bourse/storage"
)

// vhostsDir is the subdirectory of the data directory that has a directory for each virtual host. The virtual host "/" is the data
// directory itself, so that a directory from before the first definitions file keeps its queues.
const vhostsDir = "vhosts"

const maxDirNameBytes = 100

var (
	windowsDevice = regexp.MustCompile(`^(con|prn|aux|nul|com\d|lpt\d)$`)
	validDirName  = regexp.MustCompile(`^[a-zA-F0-9_~-]+$`)
)

// dirName returns the name of the directory of a virtual host, which is also safe in a URL. Each byte other than a-z, 0-9, "_" and "-"
// becomes "~" and two hex digits, so names that differ only in case or in their Unicode form stay apart on every file system. A long name
// is cut, and gets "~~" and a hash. The result is stored, and must never change.
func dirName(vhost string) string {
	var name strings.Builder
	for i, c := range []byte(vhost) {
		plain := c >= 'a' && c <= 'z' || c >= '0' && c <= '9' || c == '_' || c == '-'
		if plain && (i > 0 || !windowsDevice.MatchString(vhost)) {
			name.WriteByte(c)
		} else {
			fmt.Fprintf(&name, "~%02X", c)
		}
	}
	if name.Len() <= maxDirNameBytes {
		return name.String()
	}
	sum := sha256.Sum256([]byte(vhost))
	return fmt.Sprintf("%s~~%x", name.String()[:maxDirNameBytes-34], sum[:16])
}

// vhostOf is the inverse of dirName. It returns a name that was cut as it is.
func vhostOf(dirName string) string {
	vhost, err := url.PathUnescape(strings.ReplaceAll(dirName, "~", "%"))
	if err != nil {
		return dirName
	}
	return vhost
}

// Directory is the data of one virtual host.
type Directory struct {
	VHost string // for a name that was cut, the name of the directory
	Path  string
}

// DirOf returns the directory of a virtual host within the data directory.
func DirOf(dir, vhost string) string {
	if vhost == amqpdefs.DefaultVHost {
		return dir
	}
	return filepath.Join(dir, vhostsDir, dirName(vhost))
}

// holdsNoData reports whether a crash or a full disk has stopped the creation of a directory before its first file.
func holdsNoData(dir string) bool {
	files, err := storage.OS.ReadDir(dir)
	return err == nil && !slices.ContainsFunc(files, func(name string) bool { return name != lockFile && !strings.HasSuffix(name, ".tmp") })
}

// Directories returns the virtual hosts other than "/" that have data in dir, whether or not a file still names them. A path that is
// missing or is no directory has none, and whoever opens it reports that.
func Directories(dir string) (all []Directory, _ error) {
	top, topErr := storage.OS.ReadDir(dir)
	if errors.Is(topErr, fs.ErrNotExist) || topErr == nil && !slices.Contains(top, vhostsDir) {
		return nil, nil
	}
	names, err := storage.OS.ReadDir(filepath.Join(dir, vhostsDir))
	if topErr != nil && errors.Is(err, syscall.ENOTDIR) { // dir is a file or a socket, for which topErr differs between systems.
		return nil, nil
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list the virtual hosts: %w", err)
	}
	slices.Sort(names)
	for _, name := range names {
		path := filepath.Join(dir, vhostsDir, name)
		if !validDirName.MatchString(name) || holdsNoData(path) {
			continue
		}
		all = append(all, Directory{VHost: vhostOf(name), Path: path})
	}
	return all, nil
}
