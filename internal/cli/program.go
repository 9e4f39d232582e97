package cli

import (
	"context"
	"errors"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"github.com/boursemq/bourse"
)

// Program is a table of commands. Programs share the conventions of bourse: options, credentials, signals, help and exit statuses. Each
// also has the commands of bourse that manage a running broker, so that one binary suffices in a container.
type Program struct {
	Name     string
	Does     string // a one-line summary, which follows the name
	Commands []Command
	// OpenBucket opens an s3:// URL. It is nil in the root module's program, which must not depend on an S3 client.
	OpenBucket func(url string) (bourse.Bucket, error)

	inherited []Command      // from bourse; set by run
	memory    containerLimit // set by Main
}

// Command is all that is known about a command. The parser, the help and the reference derive from it.
type Command struct {
	Name, Args string
	Does       string // a one-line summary
	Flags      []Flag
	More       string // only for help NAME

	// Run is the handler of a command from another package. It begins with Call.Parse, Call.Serve or Call.Dump.
	Run func(Call) error

	// A command of bourse has a target, and one of these handlers. If it has both, a shared option such as -at selects run.
	target target
	run    func(*call) error // the options are parsed, and an interrupt ends the context
	direct func(*call) int   // the arguments are as typed, and an interrupt ends the process; returns the exit status

	// onBucket takes the place of direct if an argument is the URL of a bucket. It is called like run, and may be nil.
	onBucket func(*call) error
}

// Main runs the command line of this process, and exits.
func (p *Program) Main() {
	p.memory = applyContainerLimit(memlimit.FromCgroup)
	os.Exit(p.run(console{context.Background(), os.Stdin, os.Stdout, os.Stderr}, os.Args[1:]))
}

// run runs a command line, and returns the exit status.
func (p *Program) run(con console, args []string) int {
	p.inherited = p.commandsOfBourse()
	args = commandFirst(args)
	if len(args) == 0 {
		_, _ = io.WriteString(con.errs, p.usage())
		return exitError
	}
	name, rest := args[0], args[1:]
	if asksForHelp(args) {
		name = "help"
	} else if strings.TrimLeft(name, "-") == "version" {
		name = "version"
	}
	command, ok := p.lookup(name, rest)
	if !ok {
		return p.noSuch(name, con.errs)
	}
	c := p.newCall(con, command, rest)
	switch {
	case asksForHelp(rest):
		return c.printHelp(name)
	case command.Run != nil:
		return c.run(func() error { return c.runExternal(command.Run) })
	case command.onBucket != nil && namesOtherURL(rest):
		return c.exit(exitError, errOtherURL)
	case command.target == targetFiles && usesAPI(rest):
		return c.exit(exitError, errors.New(needsFiles+", and supports neither -at nor -json"))
	case command.direct != nil && slices.ContainsFunc(rest, isBucketURL):
		return c.runOnBucket(command)
	case command.direct != nil && (command.run == nil || !usesAPI(rest)):
		return command.direct(c)
	case command.target == targetConnection && !usesAPI(rest):
		return c.exit(exitError, errors.New("name a running broker with -at HOST:PORT"))
	}
	return c.run(func() error {
		if err := c.parse(); err != nil {
			return err
		}
		return command.run(c)
	})
}

// commandsOfBourse returns the commands that p inherits, without their handlers for the files of a single process.
func (p *Program) commandsOfBourse() (inherited []Command) {
	for _, c := range Bourse().Commands {
		own, replaced := commandNamed(p.Commands, c.Name)
		addsConnection := c.target == targetConnection && own.target != targetConnection
		if c.target == targetFiles || replaced && !addsConnection {
			continue
		}
		if c.run != nil {
			c.direct = nil
		}
		inherited = append(inherited, c)
	}
	return inherited
}

// lookup finds the command for a command line. If the program has its own and an inherited one, -at selects the inherited one.
func (p *Program) lookup(name string, args []string) (Command, bool) {
	if usesAPI(args) {
		return commandNamed(slices.Concat(p.inherited, p.Commands), name)
	}
	return commandNamed(slices.Concat(p.Commands, p.inherited), name)
}

func commandNamed(commands []Command, name string) (Command, bool) {
	for _, c := range commands {
		if c.Name == name {
			return c, true
		}
	}
	return Command{}, false
}
