package main

import (
	"fmt"
	"io"
	"runtime/debug"
	"slices"
	"strings"
)

// verb is what usage and help print about a command.
type verb struct {
	name string
	args string
	does string // one line
	more string // only for help NAME; may be empty
}

var verbs = []verb{
	{"check", "DIR", "reads every message, and reports damage and what was cut off after a crash", ""},
	{"stats", "DIR", "prints statistics: messages of each queue, schedules, disk and memory",
		"With -at it also shows consumers, the oldest message and what is wrong.\n"},
	{"dump", "[-queue NAME] [-state ready|delayed|unacked|dying] [-limit N] DIR", "prints the messages, one line of JSON for each",
		"  -queue NAME   only messages of this queue\n" +
			"  -state STATE  only messages in this state: ready, delayed, unacked or dying\n" +
			"  -limit N      at most N messages of each queue; 0: all\n" + dumpHelp},
	{"compact", "DIR", "makes the directory about as small as its contents", ""},
	{"repair", "DIR", "makes a damaged directory open again with all that is intact, and reports what is lost",
		"The old files are first copied into a subdirectory, damaged-1 or the next free number. The copy takes as much space\n" +
			"again; remove it when you no longer need it. A single flipped bit is repaired. A message that cannot be read is\n" +
			"removed. If more is lost, it is not always known which messages were done after that point, so these are delivered\n" +
			"again. A directory without damage is not changed.\n" +
			"The exit status is 0 if nothing is lost, 1 if something is, and 2 if the directory was not repaired.\n"},
	{"backup", "DIR TO", "writes a backup of DIR to the file TO, or to bourse-backup.tar if TO is a directory", ""},
	{"restore", "FROM DIR", "creates DIR, which must be empty or not exist, from a backup", ""},
	{"top", "[options] DIR", "shows the fullest queues with their rates, again and again", topHelp},
	{"browse", "[options] DIR QUEUE", "lists messages, and takes none", browseHelp},
	{"find", "[options] DIR [ID...]", "looks for messages in all queues", findHelp},
	{"tail", "[options] DIR QUEUE", "shows messages as they arrive, and takes none", tailHelp},
	{"replay", "SELECTION|-all [options] DIR [QUEUE]", "moves dead letters from QUEUE, default bourse.parked, back to where they died",
		"  -rate N   messages a second; default: as fast as it goes\n" + actionHelp},
	{"cancel", "SELECTION|-all [options] DIR QUEUE", "removes messages for good, in any state", actionHelp},
	{"purge", "-all DIR QUEUE", "removes all ready and delayed messages for good", ""},
	{"pause", "DIR QUEUE", "stops the deliveries of a queue, also over restarts", ""},
	{"resume", "DIR QUEUE", "makes a paused queue deliver again", ""},
	{"publish", "[options] DIR QUEUE [BODY]", "publishes a message", publishHelp},
	{"definitions", "[options] import FILE DIR | export DIR [FILE]", "reads and writes the definitions files of RabbitMQ", definitionsHelp},
	{"cluster", "[options] -at ADDRESS", "shows the members of a cluster with state, leaders, lag and disk, or runs a probe", clusterHelp},
	{"bench", "[options]", "measures rates and latencies of a broker on this machine", benchHelp},
	{"help", "[COMMAND]", "explains the commands", ""},
	{"version", "", "prints the version", ""},
}

// atHelp explains the options that stats and the commands from top to cluster have.
const atHelp = `  -at ADDRESS    in place of DIR, a running program that serves admin.Handler: http://HOST/PREFIX, https://HOST/PREFIX,
                 unix:SOCKET or unix:SOCKET:/PREFIX
  -H HEADER      its login, such as "Authorization: Bearer TOKEN"; default: the variable BOURSE_HEADER, which other users
                 cannot see; or write http://USER:PASSWORD@HOST/PREFIX
  -timeout TIME  for each answer; default 1m, and none for the work of replay and cancel; 0: none
  -json          JSON for scripts, in place of a table

A command that only looks leaves DIR as it is. One that changes something opens DIR as a broker does, so what is due
happens: messages and unused queues expire. Schedules do not run; their runs stay due for the program.
`

// verbNamed returns the zero verb if there is no such command.
func verbNamed(name string) verb {
	if i := slices.IndexFunc(verbs, func(v verb) bool { return v.name == name }); i >= 0 {
		return verbs[i]
	}
	return verb{}
}

// statuses explains the exit status.
const statuses = "The exit status is 0 if all is well, 1 if something is damaged, and 2 after any other error. For example, the\n" +
	"directory is not that of a broker, a broker has it open, or the command line is wrong.\n"

func (v verb) line() string { return strings.TrimSpace("bourse " + v.name + " " + v.args) }

// usage returns one line for each command. It is printed after an error.
func usage() string {
	var b strings.Builder
	for i, v := range verbs {
		b.WriteString([]string{"usage: ", "       "}[min(i, 1)] + v.line() + "\n")
	}
	return b.String() + "       bourse -at ADDRESS COMMAND ...  for a running program, in place of DIR; see bourse help\n"
}

// asksForHelp reports whether the arguments of a command ask for its help.
func asksForHelp(args []string) bool {
	return len(args) > 0 && (args[0] == "-h" || args[0] == "-help" || args[0] == "--help")
}

// help explains the named command, or all of them.
func help(args []string, out, errs io.Writer) int {
	text := "bourse inspects, copies and repairs the directory of a broker, and steers a running program.\n\n"
	switch len(args) {
	case 0:
		for _, v := range verbs {
			text += "  " + v.line() + "\n      " + v.does + "\n"
		}
		text += "\nOptions of stats, and of the commands from top to cluster:\n" + atHelp + "\n" + statuses
	case 1:
		v := verbNamed(args[0])
		if v.name == "" {
			return noSuch(args[0], errs)
		}
		text = v.line() + "\n\n" + v.name + " " + v.does + ".\n"
		if v.more != "" {
			text += "\n" + v.more
		}
		if steering[v.name] != nil && v.name != "bench" {
			text += "\n" + atHelp
		}
	default:
		_, _ = fmt.Fprintf(errs, "bourse: help: want one command, got %d\n%s", len(args), usage())
		return unknown
	}
	return printed(text, out, errs)
}

// noSuch refuses an unknown command and lists the known ones.
func noSuch(name string, errs io.Writer) int {
	_, _ = fmt.Fprintf(errs, "bourse: there is no command %q\n%s", withoutLogins(name), usage())
	return unknown
}

func printed(text string, out, errs io.Writer) int {
	if _, err := io.WriteString(out, text); err != nil {
		_, _ = fmt.Fprintf(errs, "bourse: %v\n", err)
		return unknown
	}
	return well
}

// version prints the version, as far as the build information contains it.
func version(out, errs io.Writer) int {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return printed("bourse, of an unknown version\n", out, errs)
	}
	return printed(versionOf(info)+"\n", out, errs)
}

func versionOf(info *debug.BuildInfo) string {
	text := "bourse " + info.Main.Version
	settings := map[string]string{}
	for _, s := range info.Settings {
		settings[s.Key] = s.Value
	}
	if commit := settings["vcs.revision"]; commit != "" {
		text += ", commit " + commit
		if settings["vcs.modified"] == "true" {
			text += " with changes"
		}
	}
	return text + ", " + info.GoVersion
}
