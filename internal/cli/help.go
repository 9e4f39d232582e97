package cli

import (
	"fmt"
	"io"
	"slices"
	"strings"
)

// commandHelp holds the usage and help texts of a command.
type commandHelp struct {
	name string
	args string
	does string // a one-line summary
	more string // only for help NAME; may be empty
}

var helpTexts = []commandHelp{
	{"check", "DIR", "verifies every message, and reports corruption and any log tail truncated after a crash", ""},
	{"stats", "DIR", "prints statistics for queues, schedules, disk and memory",
		"With -at it also shows consumers, the age of the oldest message, and problems.\n"},
	{"dump", "[-queue NAME] [-state ready|delayed|unacked|dying] [-limit N] DIR", "prints the messages as JSON, one per line", DumpHelp},
	{"compact", "DIR", "reclaims the disk space of removed messages", ""},
	{"repair", "DIR", "recovers the intact data from a corrupt directory, and reports what was lost",
		"The old files are first copied to a subdirectory named damaged-1, or the next free number. This doubles the disk\n" +
			"usage; delete the copy when you no longer need it. A single flipped bit is corrected. Unreadable messages are\n" +
			"removed. If acks were lost, it is not always known which messages they belonged to, so some messages are\n" +
			"redelivered. A flow that has lost the message of a step ends as failed. A directory without corruption is not changed.\n" +
			"The exit status is 0 if nothing is lost, 1 if something is, and 2 if the directory was not repaired.\n"},
	{"backup", "DIR TO", "writes a backup of DIR to the file TO, or to bourse-backup.tar if TO is a directory", BackupHelp},
	{"restore", "FROM DIR", "creates DIR, which must be empty or not exist, from a backup", ""},
	{"top", "[options] DIR", "shows the largest queues and their throughput, continuously", topHelp},
	{"browse", "[options] DIR QUEUE", "lists messages without consuming them", browseHelp},
	{"find", "[options] DIR [ID...]", "searches all queues for messages", findHelp},
	{"tail", "[options] DIR QUEUE", "shows messages as they arrive, without consuming them", tailHelp},
	{"status", "[options] DIR QUEUE ID", "shows the state, the timeline or the result of a job", statusHelp},
	{"signal", "[options] DIR QUEUE ID NAME [VALUE]", "sends a signal to a durable job", signalHelp},
	{"finished", "[options] DIR QUEUE", "lists the jobs that have finished, with their results", finishedHelp},
	{"replay", "FILTER|-all [options] DIR [QUEUE]", "moves dead letters from QUEUE, default bourse.parked, back to their source queues",
		replayHelp},
	{"cancel", "FILTER|-all [options] DIR QUEUE", "permanently deletes messages, in any state", removalHelp},
	{"abort", "[FILTER|-all] [options] DIR QUEUE [ID]", "permanently deletes jobs, and stops their handlers", abortHelp},
	{"purge", "-all [-yes] DIR QUEUE", "permanently deletes all ready and delayed messages", yesHelp},
	{"pause", "DIR QUEUE", "pauses the deliveries of a queue; this survives restarts", pauseHelp},
	{"resume", "DIR QUEUE", "resumes the deliveries of a paused queue", pauseHelp},
	{"groups", "[options] DIR QUEUE [GROUP]", "shows the largest message groups (tenants) of a queue, or one of them", groupsHelp},
	{"pause-group", "DIR QUEUE GROUP", "pauses the deliveries of one message group; this survives restarts", pauseGroupHelp},
	{"resume-group", "DIR QUEUE GROUP", "resumes the deliveries of a paused message group", pauseGroupHelp},
	{"limit-group", "[options] DIR QUEUE GROUP", "gives one message group its own concurrency or rate", limitGroupHelp},
	{"publish", "[options] DIR QUEUE [BODY]", "publishes a message", publishHelp},
	{"flows", "[options] DIR", "lists the flows that are running or retained, newest first", flowsHelp},
	{"flow", "[options] DIR ID", "shows the status of a flow", flowHelp},
	{"steps", "[options] DIR ID", "lists the steps of a flow, with their results", stepsHelp},
	{"cancel-flow", "[-yes] DIR ID", "removes the steps of a flow that have not ended, and stops their handlers", cancelFlowHelp},
	{"retry-flow", "[-yes] DIR ID", "continues a flow that has failed or waits for a replay, from its dead steps", recoveryHelp},
	{"skip-step", "[-yes] DIR ID STEP", "gives up a dead, cancelled or waiting step, so that its flow goes on without it", recoveryHelp},
	{"definitions", "[options] import FILE DIR | export DIR [FILE]", "imports or exports a RabbitMQ definitions file", definitionsHelp},
	{"clients", "DIR", "lists the processes that use the broker, with their consumers", clientsHelp},
	{"disconnect", "DIR ID", "ends the session of a client, and requeues its unacked messages", disconnectHelp},
	{"cluster", "[remove|cancel-removal NODE | voters N | rebalance N | moves [pause|resume] | reserve-stop | revive QUEUE] " +
		"[options] -at ADDRESS",
		"shows or changes the members and replicas of a cluster, or runs a probe", clusterHelp},
	{"probe", "[live|ready|safe-to-stop] [-wait TIME] [-at ADDRESS]", "runs a health probe, as the health check of a container", probeHelp},
	{"serve", "-dir DIR [options]", "runs a broker for other processes, with the web UI, metrics and health probes", serveHelp},
	{"secret", "", "prints a new secret for a server", secretHelp},
	{"token", "[-expires WHEN] [-secret-file FILE] NAME", "prints the token of a client", tokenHelp},
	{"bench", "[options]", "measures throughput and latency on this machine", benchHelp},
	{"help", "[COMMAND]", "explains the commands", ""},
	{"version", "", "prints the version", ""},
}

// atHelp explains the options that stats and the commands from top to cluster have.
const atHelp = `  -at ADDRESS    instead of DIR, a running program that serves admin.Handler: http://HOST/PREFIX, https://HOST/PREFIX,
                 unix:SOCKET or unix:SOCKET:/PREFIX; or HOST:PORT[,HOST:PORT] of bourse serve or remote.NewServer
  -token-file F  for HOST:PORT, a file with a token from bourse token; default: the environment variable BOURSE_TOKEN,
                 or else a token that is made from the secret in BOURSE_SECRET_FILE or BOURSE_SECRET
  -H HEADER      HTTP credentials, such as "Authorization: Bearer TOKEN"; default: the environment variable BOURSE_HEADER,
                 which does not show in the process list; for basic authentication, use http://USER:PASSWORD@HOST/PREFIX
  -timeout TIME  per request; default 1m, and none for replay, cancel and abort; 0: none
  -json          print JSON instead of a table
If bourse serve or remote.Share has DIR open, commands go through that process. Otherwise read-only commands do not
change DIR, and modifying commands open DIR as a broker does, so overdue messages and unused queues expire. Schedules
do not run; their missed runs are left to the program.
`

// servedHelp explains the options of remoteMaintenance.
const servedHelp = `  -at HOST:PORT  instead of DIR, the address of bourse serve or remote.NewServer
  -token-file F  a file with a token from bourse token; default: the environment variable BOURSE_TOKEN
  -timeout TIME  with -at, for the whole command; default: none
If bourse serve or remote.Share has DIR open, the command goes through that process.
`

// helpFor returns the help of the named command, or the zero value if there is no such command.
func helpFor(name string) commandHelp {
	if i := slices.IndexFunc(helpTexts, func(v commandHelp) bool { return v.name == name }); i >= 0 {
		return helpTexts[i]
	}
	return commandHelp{}
}

// statuses explains the exit status.
const statuses = "The exit status is 0 on success, 1 if corruption was found, and 2 for any other error, for example if the\n" +
	"directory is not a broker's, is in use and not shared, or the command line is invalid.\n"

func (v commandHelp) line() string { return strings.TrimSpace("bourse " + v.name + " " + v.args) }

// details returns the paragraphs that follow the summary in the help of a command. Each begins with an empty line.
func (v commandHelp) details() (text string) {
	if v.more != "" {
		text = "\n" + v.more
	}
	switch {
	case v.name == "bench" || v.name == "probe":
	case apiCommands[v.name] != nil:
		text += "\n" + atHelp
	case remoteMaintenance[v.name] != nil:
		text += "\n" + servedHelp
	case dirCommands[v.name] != nil || backupCommands[v.name] != nil:
		text += "\nIt needs the files to itself, so no other process may have DIR open.\n"
	}
	return text
}

// usage returns one line for each command. It is printed after an error.
func usage() string {
	var b strings.Builder
	for i, v := range helpTexts {
		b.WriteString([]string{"usage: ", "       "}[min(i, 1)] + v.line() + "\n")
	}
	return b.String() + "       bourse -at ADDRESS COMMAND ...  for a running program, instead of DIR; see bourse help\n"
}

// asksForHelp reports whether the arguments of a command ask for its help.
func asksForHelp(args []string) bool {
	return len(args) > 0 && (args[0] == "-h" || args[0] == "-help" || args[0] == "--help")
}

// help explains the named command, or all of them.
func help(args []string, out, errs io.Writer) int {
	text := "bourse inspects, backs up and repairs a broker's data directory, manages a running broker, and runs one by itself.\n\n"
	switch len(args) {
	case 0:
		for _, v := range helpTexts {
			text += "  " + v.line() + "\n      " + v.does + "\n"
		}
		text += "\nOptions of stats, and of the commands from top to cluster:\n" + atHelp + "\n" + statuses
	case 1:
		v := helpFor(args[0])
		if v.name == "" {
			return noSuch(args[0], errs)
		}
		text = v.line() + "\n\n" + v.name + " " + v.does + ".\n" + v.details()
	default:
		_, _ = fmt.Fprintf(errs, "bourse: help: want one command, got %d\n%s", len(args), usage())
		return exitError
	}
	return printText(text, out, errs)
}

// noSuch refuses an unknown command and lists the known ones.
func noSuch(name string, errs io.Writer) int {
	_, _ = fmt.Fprintf(errs, "bourse: there is no command %q\n%s", withoutLogins(name), usage())
	return exitError
}

func printText(text string, out, errs io.Writer) int {
	if _, err := io.WriteString(out, text); err != nil {
		_, _ = fmt.Fprintf(errs, "bourse: %v\n", err)
		return exitError
	}
	return exitOK
}
