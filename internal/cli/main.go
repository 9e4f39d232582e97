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
	well    = 0
	damaged = 1
	unwell  = 1 // of bourse cluster
	unknown = 2
)

func run(args []string, out, errs io.Writer) int {
	return runOn(console{context.Background(), os.Stdin, out, errs}, args)
}

func runOn(con console, args []string) int {
	out, errs := con.out, con.errs
	args = commandFirst(args)
	if len(args) == 0 {
		_, _ = io.WriteString(errs, usage())
		return unknown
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
	case standalone[name] != nil:
		return steer(con, name, standalone[name], rest)
	case steering[name] != nil && (name != "stats" || usesAPI(rest)):
		return steer(con, name, steering[name], rest)
	case usesAPI(rest) && servedMaintenance[name] != nil:
		return steer(con, name, servedMaintenance[name], rest)
	case usesAPI(rest) && (copies[name] != nil || commands[name] != nil):
		failed(errs, name, errors.New(needsFiles+", and supports neither -at nor -json"))
		return unknown
	}
	if copying := copies[args[0]]; copying != nil {
		return copying(args[1:], errs)
	}
	command, ok := commands[args[0]]
	if !ok {
		return noSuch(args[0], errs)
	}
	var o options
	flags := flag.NewFlagSet(args[0], flag.ContinueOnError)
	flags.SetOutput(errs)
	flags.Usage = func() { _, _ = io.WriteString(errs, usage()) }
	if args[0] == "dump" {
		o.register(flags)
	}
	if flags.Parse(args[1:]) != nil {
		return unknown
	}
	if flags.NArg() != 1 {
		_, _ = fmt.Fprintf(errs, "bourse: %s: want one directory, got %d\n%s", args[0], flags.NArg(), usage())
		return unknown
	}
	status, err := command(context.Background(), flags.Arg(0), o, out)
	if err != nil {
		failed(errs, args[0], err)
	}
	return status
}

// failed prints why a command failed. It removes the prefix "bourse: " from the error, since the line already begins with it.
func failed(errs io.Writer, command string, err error) {
	_, _ = fmt.Fprintf(errs, "bourse: %s: %s\n", command, strings.TrimPrefix(err.Error(), "bourse: "))
}

// commands lists the commands that take one directory.
var commands = map[string]func(ctx context.Context, dir string, o options, out io.Writer) (int, error){
	"check": check, "stats": looking(stats), "dump": looking(dump), "compact": compact, "repair": repair,
}

// steering lists the commands that use the HTTP API, of a running program or on a directory. It also has bench, which shares their options.
var steering = map[string]func(*call) error{
	"stats": overview, "top": top, "browse": browse, "find": find, "tail": tail, "replay": replay, "cancel": cancel, "purge": purge,
	"pause": pauseQueue, "resume": pauseQueue, "publish": publishOne, "definitions": definitions, "cluster": cluster, "bench": bench,
	"status": jobStatus, "finished": finished, "abort": abort, "clients": listClients, "disconnect": disconnect,
	"flows": listFlows, "flow": showFlow, "steps": listSteps, "cancel-flow": cancelFlow,
}

// standalone lists the commands that contact no other broker, and so have none of sharedFlags.
var standalone = map[string]func(*call) error{"serve": serve, "secret": printSecret, "token": printToken}

// copies lists the commands that write a backup or restore one.
var copies = map[string]func(args []string, errs io.Writer) int{"backup": backup, "restore": restore}

// statusOf returns the exit status for an error. A missing permission, a lack of file descriptors or a directory that is not empty is no
// sign of corruption.
func statusOf(err error) int {
	unrelated := errors.Is(err, fs.ErrPermission) || noDescriptor(err) || errors.Is(err, fs.ErrExist)
	if errors.Is(err, bourse.ErrStorage) && !unrelated {
		return damaged
	}
	return unknown
}

// noDescriptor reports whether err means that the process or the system has no file descriptor left.
func noDescriptor(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}
