package cli

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"syscall"

	"github.com/boursemq/bourse"
)

// Main runs the program bourse, and exits.
func Main() { os.Exit(run(os.Args[1:], os.Stdout, os.Stderr)) }

// Exit statuses.
const (
	exitOK        = 0
	exitCorrupt   = 1
	exitUnhealthy = 1 // of bourse cluster
	exitError     = 2
)

func run(args []string, out, errs io.Writer) int {
	return runOn(console{context.Background(), os.Stdin, out, errs}, args)
}

func runOn(con console, args []string) int {
	out, errs := con.out, con.errs
	args = commandFirst(args)
	if len(args) == 0 {
		_, _ = io.WriteString(errs, usage())
		return exitError
	}
	switch args[0] {
	case "help", "-h", "-help", "--help":
		return help(args[1:], out, errs)
	case "version", "-version", "--version":
		return version("bourse", out, errs)
	}
	if asksForHelp(args[1:]) {
		return help(args[:1], out, errs)
	}
	switch name, rest := args[0], args[1:]; {
	case standaloneCommands[name] != nil:
		return runCommand(con, name, standaloneCommands[name], rest)
	case apiCommands[name] != nil && (name != "stats" || usesAPI(rest)):
		return runCommand(con, name, apiCommands[name], rest)
	case usesAPI(rest) && remoteMaintenance[name] != nil:
		return runCommand(con, name, remoteMaintenance[name], rest)
	case usesAPI(rest) && (backupCommands[name] != nil || dirCommands[name] != nil):
		printFailure(errs, name, errors.New(needsFiles+", and supports neither -at nor -json"))
		return exitError
	}
	if copying := backupCommands[args[0]]; copying != nil {
		return copying(args[1:], errs)
	}
	if dirCommands[args[0]] == nil {
		return noSuch(args[0], errs)
	}
	var o dumpOptions
	flags := flag.NewFlagSet(args[0], flag.ContinueOnError)
	flags.SetOutput(errs)
	flags.Usage = func() { _, _ = io.WriteString(errs, usage()) }
	if args[0] == "dump" {
		o.register(flags)
	}
	if flags.Parse(args[1:]) != nil {
		return exitError
	}
	if flags.NArg() != 1 {
		_, _ = fmt.Fprintf(errs, "bourse: %s: want one directory, got %d\n%s", args[0], flags.NArg(), usage())
		return exitError
	}
	return forEachVHost(args[0], flags.Arg(0), o, out, errs)
}

// printFailure prints why a command failed. It removes the prefix "bourse: " from the error, since the line already begins with it.
func printFailure(errs io.Writer, command string, err error) {
	_, _ = fmt.Fprintf(errs, "bourse: %s: %s\n", command, strings.TrimPrefix(err.Error(), "bourse: "))
}

// dirCommands lists the commands that take one directory.
var dirCommands = map[string]func(ctx context.Context, dir string, o dumpOptions, out io.Writer) (int, error){
	"check": check, "stats": readOnlyCommand(stats), "dump": readOnlyCommand(dump), "compact": compact, "repair": repair,
}

// apiCommands lists the commands that use the HTTP API, of a running program or on a directory. It also has bench, which shares their
// options.
var apiCommands = map[string]func(*call) error{
	"stats": statsFromAPI, "top": top, "browse": browse, "find": find, "tail": tail, "replay": replay, "cancel": cancel, "purge": purge,
	"pause": pauseQueue, "resume": pauseQueue, "publish": publishOne, "definitions": definitions, "cluster": cluster, "bench": bench,
	"status": jobStatus, "finished": finished, "abort": abort, "clients": listClients, "disconnect": disconnect,
	"signal": sendSignal, "probe": runProbe,
	"groups": listGroups, "pause-group": pauseGroup, "resume-group": pauseGroup, "limit-group": limitGroup,
	"flows": listFlows, "flow": showFlow, "steps": listSteps, "cancel-flow": cancelFlow, "retry-flow": retryFlow, "skip-step": skipStep,
}

// standaloneCommands lists the commands that contact no other broker, and so have none of sharedFlags.
var standaloneCommands = map[string]func(*call) error{"serve": serve, "secret": printSecret, "token": printToken}

// backupCommands lists the commands that write a backup or restore one.
var backupCommands = map[string]func(args []string, errs io.Writer) int{"backup": backup, "restore": restore}

// statusOf returns the exit status for an error. A missing permission, a lack of file descriptors or a directory that is not empty is no
// sign of corruption.
func statusOf(err error) int {
	unrelated := errors.Is(err, fs.ErrPermission) || noDescriptor(err) || errors.Is(err, fs.ErrExist)
	if errors.Is(err, bourse.ErrStorage) && !unrelated {
		return exitCorrupt
	}
	return exitError
}

// noDescriptor reports whether err means that the process or the system has no file descriptor left.
func noDescriptor(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}
