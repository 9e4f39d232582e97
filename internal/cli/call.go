package cli

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/boursemq/bourse/internal/errtext"
)

// console holds the context and the standard streams of a command.
type console struct {
	ctx       context.Context // ends on an interrupt
	in        io.Reader
	out, errs io.Writer
}

// call is one invocation of a command.
type call struct {
	console
	program *Program
	name    string
	usage   string
	flags   *flag.FlagSet
	args    []string // after parse, only the positional arguments
	status  int      // the exit status if the command returns no error

	environment environment
	credentials map[credentialSource]string // a cache, since a file may be a pipe that can be read only once

	hasSharedFlags bool
	hasOwnToken    bool // set by tokenFromSecret
	servesNode     bool // set by Call.Serve: the broker is a node of a cluster

	at      string
	login   []string
	token   string // set by dial
	timeout time.Duration
	json    bool
	dir     string // set by target if there is no -at
}

// isSharedFlag reports whether arg is one of sharedFlags, and whether the next argument is its value.
func isSharedFlag(arg string) (is, takes bool) {
	name, _, has := strings.Cut(strings.TrimPrefix(strings.TrimPrefix(arg, "-"), "-"), "=")
	for _, f := range sharedFlags {
		if f.Name == name {
			return arg[0] == '-', f.Arg != "" && !has
		}
	}
	return false, false
}

// commandFirst moves the command before the options that precede it. It returns nil if there is no command.
func commandFirst(args []string) []string {
	for i := 0; i < len(args); i++ {
		is, takes := isSharedFlag(args[i])
		if !is {
			return slices.Concat(args[i:i+1], args[:i], args[i+1:])
		}
		if takes {
			i++
		}
	}
	return nil
}

// usesAPI reports whether the arguments of a command are meant for a running program, or ask for its JSON.
func usesAPI(args []string) bool {
	return slices.ContainsFunc(args, func(arg string) bool {
		is, _ := isSharedFlag(arg)
		return is || isURL(arg)
	})
}

func isURL(arg string) bool {
	return strings.HasPrefix(arg, "http://") || strings.HasPrefix(arg, "https://")
}

// newCall returns a call whose options are defined, but not yet parsed.
func (p *Program) newCall(con console, command Command, args []string) *call {
	c := &call{
		console: con, program: p, name: command.Name, usage: p.line(command), args: args,
		flags: flag.NewFlagSet(command.Name, flag.ContinueOnError), hasSharedFlags: command.target.hasSharedFlags(),
	}
	c.flags.SetOutput(io.Discard)
	c.define(command.Flags)
	if c.hasSharedFlags {
		c.define(sharedFlags)
	}
	return c
}

// exit prints err, if there is one, and returns status. It removes the prefix "bourse: ", since the line begins with the program's name.
func (c *call) exit(status int, err error) int {
	if err != nil {
		_, _ = fmt.Fprintf(c.errs, "%s: %s: %s\n", c.program.Name, c.name, errtext.Short(strings.TrimPrefix(err.Error(), "bourse: ")))
	}
	return status
}

// run runs a handler until it ends or is interrupted, and returns the exit status.
func (c *call) run(handler func() error) int {
	ctx, stop := signal.NotifyContext(c.ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second interrupt ends the process
	c.ctx = ctx
	err := handler()
	switch {
	case errors.Is(err, flag.ErrHelp):
		return c.printHelp(c.name)
	case err == nil:
		return c.status
	}
	text := strings.TrimPrefix(withoutLogins(err.Error()), "bourse: ")
	text = strings.ReplaceAll(text, "see bourse help", "see "+c.program.Name+" help")
	c.note("%s: %s: %s", c.program.Name, c.name, errtext.Short(c.environment.explain(text)+c.ownTokenCure(err)))
	if refusal, ok := errors.AsType[*apiError](err); c.status == exitCorrupt || ok && refusal.Type == "storage" {
		return exitCorrupt
	}
	return exitError
}

// parse parses the options, which may be mixed with the positional arguments. Everything after -- is positional.
func (c *call) parse() error {
	var others []string
	makeStrict(c.flags)
	for args := c.args; len(args) > 0; {
		if err := c.flags.Parse(args); err != nil {
			return fmt.Errorf("%w; see %s help %s", err, c.program.Name, c.name)
		}
		rest := c.flags.Args()
		if read := len(args) - len(rest); len(rest) == 0 || read > 0 && args[read-1] == "--" {
			others = append(others, rest...)
			break
		}
		others = append(others, rest[0])
		args = rest[1:]
	}
	c.args = others
	if err := c.readEnvironment(); err != nil {
		return err
	}
	if !c.hasSharedFlags {
		return nil
	}
	return c.takeSharedFlags()
}

func (c *call) takeSharedFlags() error {
	c.at = option[string](c, "at")
	c.login = c.values("H")
	c.timeout = option[time.Duration](c, "timeout")
	c.json = option[bool](c, "json")
	if c.given("H") && !c.given("at") {
		return errors.New("-H passes credentials for -at, which is not given; for a message header use -header NAME=VALUE")
	}
	if c.given("H") && c.dials() {
		return fmt.Errorf("-H is for the HTTP API; -at HOST:PORT takes a token in %v, and a shared directory needs none", tokenSource)
	}
	if c.given(tokenSource.option) && !isServed(c.at) {
		return errors.New("-token-file is for -at HOST:PORT; the HTTP API takes -H, and a directory needs no token")
	}
	return checkRange("timeout", c.timeout, 0, 1000*time.Hour)
}

func (c *call) given(name string) (is bool) {
	c.flags.Visit(func(f *flag.Flag) { is = is || f.Name == name })
	return is
}

// target takes the first argument as the directory, unless there is -at. It checks that the number of remaining arguments
// is in the given range.
func (c *call) target(least, most int) error {
	if err := c.takeDir(0); err != nil {
		return err
	}
	return c.operands(least, most)
}

// takeDir removes argument i and makes it the directory, unless there is -at.
func (c *call) takeDir(i int) error {
	switch {
	case c.given("at"):
		c.noteVHostsIn(c.sharedDir())
		return nil
	case len(c.args) <= i || c.args[i] == "":
		return fmt.Errorf("name a directory, or a running program with -at; see bourse help %s", c.name)
	case isURL(c.args[i]):
		return errors.New("pass the address with -at")
	case isBucketURL(c.args[i]):
		return errBucketAsDir
	}
	c.dir = c.args[i]
	c.noteVHostsIn(c.dir)
	c.args = slices.Delete(c.args, i, i+1)
	return nil
}

func (c *call) operands(least, most int) error {
	if n := len(c.args); n < least || n > most {
		return fmt.Errorf("too %s arguments; usage: %s", map[bool]string{true: "few", false: "many"}[n < least], c.usage)
	}
	return nil
}

// checkRange returns an error if the value of an option is out of range.
func checkRange[T cmp.Ordered](name string, value, least, most T) error {
	if value < least || value > most {
		return fmt.Errorf("-%s is %v, want %v to %v", name, value, least, most)
	}
	return nil
}

// firstError returns the first error that is not nil.
func firstError(errs ...error) error {
	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}

// pause waits for d, and returns false if ctx ends first.
func pause(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}
