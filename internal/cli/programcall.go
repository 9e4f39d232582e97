package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/bytesize"
)

// Call is one invocation of a Command. It is not safe for concurrent use.
type Call struct{ c *call }

// runExternal runs a Command.Run, and derives the exit status from its error.
func (c *call) runExternal(run func(Call) error) error {
	err := run(Call{c})
	if err != nil && statusOf(err) == exitCorrupt && !errors.Is(err, os.ErrNotExist) { // a mistyped path is no corruption
		c.status = exitCorrupt
	}
	return err
}

// Context returns a context that ends on SIGINT or SIGTERM.
func (c Call) Context() context.Context { return c.c.ctx }

// Option returns the value of an option, once the command line is parsed. T is the type of its Flag.Default.
func Option[T any](c Call, name string) T { return option[T](c.c, name) }

// Bytes returns the value of a string option such as 64MiB, or 0 if it is not given.
func (c Call) Bytes(name string) (int64, error) {
	text := Option[string](c, name)
	n, ok := bytesize.Parse(text)
	if !ok && text != "" {
		return 0, fmt.Errorf("-%s is %q, want a size such as 64MiB or 2GiB", name, text)
	}
	return n, nil
}

// Given reports whether the command line or the environment has set an option.
func (c Call) Given(name string) bool { return c.c.given(name) }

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
	if name == standardStream {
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

// Secrets returns the secret and the previous one, from their files or the environment. Either may be empty.
func (c Call) Secrets() (secret, previous string, err error) {
	secret, err = c.c.secret(secretSource)
	if err == nil {
		previous, err = c.c.secret(previousSource)
	}
	return secret, previous, err
}

// Serve parses the command line, and runs bourse serve with the broker that open returns. It adds -dir and ServeFlags if the command lacks
// them. All options can come from the environment.
func (c Call) Serve(open func(bourse.Options) (Served, error)) error {
	c.c.servesNode = true
	c.c.define(WithVariables(serveDirFlags, ServeFlags))
	c.c.environment.options = c.c.optionNames()
	if err := c.c.parse(); err != nil {
		return err
	}
	return c.c.serve(open)
}

// WriteBackup stores the archive that write produces, as bourse backup does.
func (c Call) WriteBackup(to string, write func(io.Writer) error) error {
	_, err := c.c.storeBackup(to, write)
	return err
}

// Dump runs bourse dump on a directory that export can write as a backup. It parses the command line, and restores the backup into a
// temporary directory.
func (c Call) Dump(export func(dir string, to io.Writer) error) error {
	c.c.define(DumpFlags)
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
		status, err = readOnly(c.c.dump)(c.c.ctx, temp, c.c.out)
		if status == exitCorrupt {
			c.FoundCorruption()
		}
	}
	return errors.Join(err, os.RemoveAll(temp))
}
