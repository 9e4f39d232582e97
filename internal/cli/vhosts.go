package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"github.com/boursemq/bourse/internal/deployment"
)

// forEachVHost runs a command of dirCommands on a directory and on each of its further virtual hosts, and returns the highest status.
// A failure does not keep it from the other virtual hosts.
func forEachVHost(name, dir string, o dumpOptions, out, errs io.Writer) int {
	others, err := deployment.Directories(dir)
	if err != nil {
		printFailure(errs, name, err)
		return exitError
	}
	if name == "dump" { // its lines do not name their virtual host
		noteOtherVHosts(errs, others)
		others = nil
	}
	worst := exitOK
	for _, d := range slices.Concat([]deployment.Directory{{VHost: "/", Path: dir}}, others) {
		if len(others) > 0 {
			_, _ = fmt.Fprintf(out, "virtual host %s, in %s:\n", quoteName(d.VHost), escapeText(d.Path)) // the command writes there too
		}
		status, err := dirCommands[name](context.Background(), d.Path, o, out)
		if err != nil {
			printFailure(errs, name, err)
		}
		worst = max(worst, status)
	}
	return worst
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
