package cli

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"github.com/boursemq/bourse/internal/server/deployment"
)

// vhostDirs parses a command line that ends in a directory. It returns that directory, and then those of its further virtual hosts.
func (c *call) vhostDirs() ([]deployment.Directory, error) {
	if err := c.flags.Parse(c.args); err != nil {
		return nil, fmt.Errorf("%w; usage: %s", err, c.usage)
	}
	if c.flags.NArg() != 1 {
		return nil, fmt.Errorf("want one directory, got %d; usage: %s", c.flags.NArg(), c.usage)
	}
	dir := c.flags.Arg(0)
	others, err := deployment.Directories(dir)
	return slices.Concat([]deployment.Directory{{VHost: "/", Path: dir}}, others), err
}

// onEachVHost returns a handler that runs f on each virtual host of a directory, and exits with the highest status. A failure does not
// keep it from the other virtual hosts.
func onEachVHost(f dirFunc) func(*call) int {
	return func(c *call) int {
		dirs, err := c.vhostDirs()
		if err != nil {
			return c.exit(exitError, err)
		}
		worst := exitOK
		for _, d := range dirs {
			if len(dirs) > 1 {
				_, _ = fmt.Fprintf(c.out, "virtual host %s, in %s:\n", quoteName(d.VHost), escapeText(d.Path)) // f writes there too
			}
			worst = max(worst, c.exit(f(c.ctx, d.Path, c.out)))
		}
		return worst
	}
}

// noteOtherVHosts tells the user of a command for one broker that its directory has more.
func noteOtherVHosts(errs io.Writer, others []deployment.Directory) {
	if len(others) > 0 {
		_, _ = fmt.Fprintf(errs, "note: this covers only the virtual host /; for another, name its directory: %s\n", pathsOf(others))
	}
}

func pathsOf(dirs []deployment.Directory) string {
	const most = 10
	var paths []string
	for _, d := range dirs[:min(len(dirs), most)] {
		paths = append(paths, escapeText(d.Path))
	}
	if len(dirs) > most {
		paths = append(paths, fmt.Sprintf("and %d more", len(dirs)-most))
	}
	return strings.Join(paths, ", ")
}

// noteVHostsIn is noteOtherVHosts for a data directory.
func (c *call) noteVHostsIn(dir string) {
	others, _ := deployment.Directories(dir) // the command reports what it cannot read
	noteOtherVHosts(c.errs, others)
}

// sharedDir returns the directory that -at names, or "" if it names none.
func (c *call) sharedDir() string {
	if !isShared(c.at) {
		return ""
	}
	path := strings.TrimPrefix(c.at, "unix:")
	if filepath.Base(path) == "bourse.sock" {
		return filepath.Dir(path)
	}
	return path
}

// NoteVHostsIn tells the user that a command takes only the virtual host "/" of a data directory, if that has others.
func (c Call) NoteVHostsIn(dir string) { c.c.noteVHostsIn(dir) }

// OneVHost returns a reader of the same backup, or an error if that has several virtual hosts.
func OneVHost(backup io.Reader) (io.Reader, error) {
	buffered := bufio.NewReader(backup)
	if deployment.HasVHosts(buffered) {
		return nil, errors.New("the backup has several virtual hosts, and a cluster serves one: unpack it with bourse restore, " +
			"and pass the directory of one virtual host to import")
	}
	return buffered, nil
}
