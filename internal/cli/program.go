package cli

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/boursemq/bourse"
)

// Program is a command-line program that shares the conventions of bourse: options, credentials, signals, help and exit statuses. It
// also has the commands of bourse that manage a running broker.
type Program struct {
	Name     string
	Does     string // a one-line summary, which follows the name
	Commands []Command
}

// Command is a command of a Program.
type Command struct {
	Name, Args string
	Does       string // a one-line summary
	More       string // only for help NAME
	Run        func(Call) error
}

// Main runs the command line of this process, and exits.
func (p *Program) Main() {
	os.Exit(p.run(console{context.Background(), os.Stdin, os.Stdout, os.Stderr}, os.Args[1:]))
}

func (p *Program) run(con console, args []string) int {
	args = commandFirst(args)
	switch {
	case len(args) == 0:
		_, _ = io.WriteString(con.errs, p.overview())
		return exitError
	case args[0] == "help" || asksForHelp(args):
		return p.help(args[1:], con)
	case strings.TrimLeft(args[0], "-") == "version":
		return version(p.Name, con.out, con.errs)
	}
	if client := p.clientCommand(args[0], args[1:]); client != nil {
		c := newBourseCall(con, args[0], args[1:])
		c.program = p
		return c.run(client)
	}
	command := p.ownCommand(args[0])
	if command.Run == nil {
		return p.help(args[:1], con)
	}
	c := newCall(con, command.Name, args[1:])
	c.program = p
	return c.run(func(c *call) error {
		err := command.Run(Call{c})
		if err != nil && statusOf(err) == exitCorrupt && !errors.Is(err, os.ErrNotExist) { // a mistyped path is no corruption
			c.status = exitCorrupt
		}
		return err
	})
}

// ownCommand returns the zero Command if Commands has no such command.
func (p *Program) ownCommand(name string) Command {
	if i := slices.IndexFunc(p.Commands, func(c Command) bool { return c.Name == name }); i >= 0 {
		return p.Commands[i]
	}
	return Command{}
}

func (p *Program) line(c Command) string {
	return strings.TrimSpace(p.Name + " " + c.Name + " " + c.Args)
}

func (p *Program) overview() string {
	var b strings.Builder
	b.WriteString(p.Name + " " + p.Does + ".\n\n")
	for _, c := range p.Commands {
		b.WriteString("  " + p.line(c) + "\n      " + c.Does + "\n")
	}
	return b.String() + "  " + p.Name + " help [COMMAND]\n  " + p.Name + " version\n\n" + p.clientOverview() + "\n" +
		"The exit status is 0 on success, 1 if corruption was found, and 2 for any other error.\n"
}

func (p *Program) help(args []string, con console) int {
	if len(args) == 0 {
		return printText(p.overview(), con.out, con.errs)
	}
	name := strings.Join(args, " ")
	c := p.command(name)
	if c.Name == "" {
		_, _ = fmt.Fprintf(con.errs, "%s: there is no command %q\n%s", p.Name, withoutLogins(name), p.overview())
		return exitError
	}
	return printText(p.line(c)+"\n\n"+c.Name+" "+c.Does+".\n\n"+c.More, con.out, con.errs)
}

func (c *call) programName() string {
	if c.program == nil {
		return "bourse"
	}
	return c.program.Name
}

func (c *call) usageLine() string {
	if c.program == nil {
		return helpFor(c.name).line()
	}
	if own := c.program.ownCommand(c.name); own.Run != nil {
		return c.program.line(own)
	}
	return c.program.line(Command{Name: c.name, Args: helpFor(c.name).args})
}

// Call is one invocation of a Command. It is not safe for concurrent use.
type Call struct{ c *call }

// Context returns a context that ends on SIGINT or SIGTERM.
func (c Call) Context() context.Context { return c.c.ctx }

// Flags returns the set in which a command defines its options, before it calls Parse, Serve or Dump.
func (c Call) Flags() *flag.FlagSet { return c.c.flags }

// FromEnvironment lets the options that define adds come from the environment, as all options of Serve can.
func (c Call) FromEnvironment(define func()) {
	before := c.c.optionNames()
	define()
	added := slices.DeleteFunc(c.c.optionNames(), func(name string) bool { return slices.Contains(before, name) })
	c.c.environment.options = append(c.c.environment.options, added...)
}

// Parse parses the options, and returns the positional arguments. Their number must be in the given range.
func (c Call) Parse(least, most int) ([]string, error) {
	err := firstError(c.c.parse(), c.c.operands(least, most))
	return c.c.args, err
}

// Print writes lines of the result, with control characters escaped.
func (c Call) Print(text string) (err error) {
	for line := range strings.Lines(text) {
		err = firstError(err, c.c.printLine("%s", strings.TrimSuffix(line, "\n")))
	}
	return err
}

// Note writes a line to stderr.
func (c Call) Note(format string, args ...any) { c.c.note(format, args...) }

// FoundCorruption makes the exit status 1.
func (c Call) FoundCorruption() { c.c.status = exitCorrupt }

// Open opens a file for reading. "-" is stdin.
func (c Call) Open(name string) (io.ReadCloser, error) {
	if name == "-" {
		return io.NopCloser(c.c.in), nil
	}
	return os.Open(name)
}

// Confirmed asks for word on a terminal, and reports whether it was typed. It is false without a terminal, and after an interrupt.
func (c Call) Confirmed(word string) bool {
	if !isTerminal(c.c.in) {
		return false
	}
	c.Note("Type %q to continue:", word)
	typed := make(chan string, 1)
	go func() { // a read cannot be interrupted; after an interrupt it ends with the process
		line, _ := bufio.NewReader(c.c.in).ReadString('\n')
		typed <- strings.TrimSpace(line)
	}()
	select {
	case line := <-typed:
		return line == word
	case <-c.c.ctx.Done():
		return false
	}
}

// DefineSecrets defines the options of Secrets. Serve does that itself.
func (c Call) DefineSecrets() {
	c.c.flags.String(secretSource.option, "", "")
	c.c.flags.String(previousSource.option, "", "")
}

// Secrets returns the secret and the previous one, from their files or the environment. Either may be empty.
func (c Call) Secrets() (secret, previous string, err error) {
	secret, err = c.c.secret(secretSource)
	if err == nil {
		previous, err = c.c.secret(previousSource)
	}
	return secret, previous, err
}

// Serve runs bourse serve with the broker that open returns. It defines -dir and the options of ServeHelp, and parses the command line.
func (c Call) Serve(open func(bourse.Options) (Served, error)) error { return c.c.serve(open) }

// WriteBackup stores the archive that write produces, as bourse backup does.
func (c Call) WriteBackup(to string, write func(io.Writer) error) error {
	_, err := writeBackup(to, write)
	return err
}

// DumpHelp explains the options and the output of Call.Dump.
const DumpHelp = "  -queue NAME   only messages of this queue\n" +
	"  -state STATE  only messages in this state: ready, delayed, unacked or dying\n" +
	"  -limit N      at most N messages of each queue; 0: all\n" + dumpHelp

// Dump runs bourse dump on a directory that export can write as a backup. It parses the command line, and restores the backup into a
// temporary directory.
func (c Call) Dump(export func(dir string, to io.Writer) error) error {
	var o dumpOptions
	o.register(c.c.flags)
	args, err := c.Parse(1, 1)
	if err != nil {
		return err
	}
	temp, err := os.MkdirTemp("", "bourse-dump-")
	if err != nil {
		return err
	}
	r, w := io.Pipe()
	restored := make(chan error, 1)
	go func() { // ends when w is closed at the latest; awaited below
		err := bourse.Restore(temp, r)
		if err == nil {
			_, _ = io.Copy(io.Discard, r) // the padding behind the archive
		} else {
			err = fmt.Errorf("the copy in %s, which the variable TMPDIR can move: %w", temp, err)
		}
		r.CloseWithError(err)
		restored <- err
	}()
	err = export(args[0], w)
	w.CloseWithError(err)
	err = firstError(err, <-restored)
	if err == nil {
		var status int
		status, err = readOnlyCommand(dump)(c.c.ctx, temp, o, c.c.out)
		if status == exitCorrupt {
			c.FoundCorruption()
		}
	}
	return errors.Join(err, os.RemoveAll(temp))
}
