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
)

// console holds the context and the standard streams of a command.
type console struct {
	ctx       context.Context // ends on an interrupt
	in        io.Reader
	out, errs io.Writer
}

// call is one invocation of a command from apiCommands, standaloneCommands or remoteMaintenance, or of a Program.
type call struct {
	console
	program *Program // nil for the program bourse
	name    string
	flags   *flag.FlagSet
	args    []string // after parse, only the positional arguments
	status  int      // the exit status if the command returns no error

	environment environment
	credentials map[credentialSource]string // a cache, since a file may be a pipe that can be read only once

	at      string
	login   []string
	token   string // set by dial
	timeout time.Duration
	json    bool
	dir     string // set by target if there is no -at
}

// sharedFlags lists the options that may also come before the command. The map's value is true if the option takes a value.
var sharedFlags = map[string]bool{"at": true, "H": true, "token-file": true, "timeout": true, "json": false}

// isSharedFlag reports whether arg is one of sharedFlags, and whether the next argument is its value.
func isSharedFlag(arg string) (is, takes bool) {
	name, _, has := strings.Cut(strings.TrimPrefix(strings.TrimPrefix(arg, "-"), "-"), "=")
	takes, is = sharedFlags[name]
	return is && arg[0] == '-', takes && !has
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

// runCommand runs a command until it ends or is interrupted, and returns the exit status.
func runCommand(con console, name string, command func(*call) error, args []string) int {
	return newBourseCall(con, name, args).run(command)
}

// newBourseCall returns a call of a command of bourse, with sharedFlags if the command has them.
func newBourseCall(con console, name string, args []string) *call {
	c := newCall(con, name, args)
	if standaloneCommands[name] == nil {
		c.flags.StringVar(&c.at, "at", "", "")
		c.flags.String(tokenSource.option, "", "")
		// The value is validated later, because an error from package flag would print it, credentials included.
		c.flags.Func("H", "", func(s string) error { c.login = append(c.login, s); return nil })
		c.flags.DurationVar(&c.timeout, "timeout", time.Minute, "")
		c.flags.BoolVar(&c.json, "json", false, "")
	}
	return c
}

func newCall(con console, name string, args []string) *call {
	c := &call{console: con, name: name, args: args, flags: flag.NewFlagSet(name, flag.ContinueOnError)}
	c.flags.SetOutput(io.Discard)
	return c
}

func (c *call) run(command func(*call) error) int {
	ctx, stop := signal.NotifyContext(c.ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second interrupt ends the process
	c.ctx = ctx
	err := command(c)
	switch {
	case errors.Is(err, flag.ErrHelp) && c.program != nil:
		return c.program.help([]string{c.name}, c.console)
	case errors.Is(err, flag.ErrHelp):
		return help([]string{c.name}, c.out, c.errs)
	case err == nil:
		return c.status
	}
	text := strings.TrimPrefix(withoutLogins(err.Error()), "bourse: ")
	text = strings.ReplaceAll(text, "see bourse help", "see "+c.programName()+" help")
	c.note("%s: %s: %s", c.programName(), c.name, c.environment.explain(text))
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
			return fmt.Errorf("%w; see %s help %s", err, c.programName(), c.name)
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

// target parses the command line. Without -at it takes the first argument as the directory. It checks that the number of remaining
// arguments is in the given range.
func (c *call) target(least, most int) error {
	if err := c.parse(); err != nil {
		return err
	}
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
	}
	c.dir = c.args[i]
	c.noteVHostsIn(c.dir)
	c.args = slices.Delete(c.args, i, i+1)
	return nil
}

func (c *call) operands(least, most int) error {
	if n := len(c.args); n < least || n > most {
		return fmt.Errorf("too %s arguments; usage: %s", map[bool]string{true: "few", false: "many"}[n < least], c.usageLine())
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
