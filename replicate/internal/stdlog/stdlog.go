// Package stdlog notes the settings of the standard logger just before Dragonboat changes them. Dragonboat imports capnslog, whose
// init function redirects package log, and with it the default logger of package slog. Package restore undoes that.
//
// Among the packages whose imports are initialized, Go always initializes the one whose import path sorts first. This package has the same
// imports as capnslog, and its path sorts earlier. So it runs just before capnslog, and sees what other packages have set until then. It
// must import nothing that capnslog does not depend on, or it could run later.
package stdlog

import (
	"errors"
	"io"
	"io/fs"
	"log"
	"os"
)

var (
	output io.Writer
	prefix string
	flags  int
)

func init() {
	output = log.Writer()
	prefix = log.Prefix()
	flags = log.Flags()

	// Dragonboat is about to panic with no more than the name of this file. There is no way around that: a process can leave a working
	// directory that it may not search, but it cannot return to it, and relative paths would then lead elsewhere.
	if _, err := os.Stat("dragonboat-hard-settings.json"); errors.Is(err, fs.ErrPermission) {
		panic("replicate: this user has no access to the working directory, where the Raft library looks for settings; " +
			"start the program in another directory, such as /")
	}
}

// Restore gives the standard logger the settings that it had before capnslog was initialized.
func Restore() {
	log.SetOutput(output)
	log.SetPrefix(prefix)
	log.SetFlags(flags)
}
