package cli

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"text/tabwriter"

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

type options struct {
	queue string
	state string
	limit int
}

func (o *options) register(flags *flag.FlagSet) {
	flags.StringVar(&o.queue, "queue", "", "only messages of this queue")
	flags.StringVar(&o.state, "state", "", "only messages in this state")
	flags.IntVar(&o.limit, "limit", 0, "at most N messages of each queue; 0: all")
}

// commands lists the commands that take one directory.
var commands = map[string]func(ctx context.Context, dir string, o options, out io.Writer) (int, error){
	"check": check, "stats": looking(stats), "dump": looking(dump), "compact": compact, "repair": repair,
}

// looking returns a command that runs f through look.
func looking(f func(context.Context, *bourse.Broker, options, io.Writer) (int, error)) func(context.Context, string, options,
	io.Writer) (int, error) {
	return func(ctx context.Context, dir string, o options, out io.Writer) (int, error) {
		return look(ctx, dir, func(ctx context.Context, b *bourse.Broker) (int, error) { return f(ctx, b, o, out) })
	}
}

// look runs f on the directory opened read-only or, if the directory is shared and in use, through its owner.
func look(ctx context.Context, dir string, f func(context.Context, *bourse.Broker) (int, error)) (int, error) {
	return use(ctx, dir, bourse.LocalOptions{ReadOnly: true}, f)
}

// use is like open, but if the directory is shared and in use, it runs f through the owner.
func use(ctx context.Context, dir string, as bourse.LocalOptions, f func(context.Context, *bourse.Broker) (int, error)) (int, error) {
	return openOrJoin(ctx, dir, func() (int, error) { return open(ctx, dir, as, f) },
		func(conn *connection) (int, error) { return conn.run(ctx, f) })
}

// alone adds advice to ErrDirInUse, for a command that cannot work through a connection.
func alone(err error) error {
	if errors.Is(err, bourse.ErrDirInUse) {
		return fmt.Errorf("%w; %s: stop every process that uses it", err, needsFiles)
	}
	return err
}

// refuseNodeDir returns an error that points to bourse-node if dir belongs to a cluster node. It recognizes such a directory by the files
// of either of the Raft log stores of package replicate.
func refuseNodeDir(dir string) error {
	has := func(name string) bool {
		_, err := os.Lstat(filepath.Join(dir, name))
		return err == nil
	}
	if has("FORMAT") || !has("raft+log") && !has("dragonboat.ds") {
		return nil
	}
	return fmt.Errorf("%s is the directory of a cluster node: reach a running node with -at, and use bourse-node for a stopped one "+
		"(to get it: git clone https://github.com/boursemq/bourse && go install -C bourse/replicate ./cmd/bourse-node)", dir)
}

// open opens the directory, which must exist, and runs f. Without an error it returns the status of f.
func open(ctx context.Context, dir string, as bourse.LocalOptions, f func(context.Context, *bourse.Broker) (int, error)) (
	status int, err error) {
	if err := refuseNodeDir(dir); err != nil {
		return unknown, err
	}
	if _, err := os.Stat(filepath.Join(dir, "FORMAT")); errors.Is(err, os.ErrPermission) {
		return unknown, fmt.Errorf("%w; run this as the user who owns %s", err, dir)
	} else if err != nil {
		return unknown, fmt.Errorf("%s is not the directory of a broker: %w", dir, err)
	}
	engine, err := bourse.NewLocalEngine(dir, as)
	var b *bourse.Broker
	if err == nil {
		// Only the program knows whether its schedules are still wanted, so the CLI does not run them.
		b, err = bourse.NewBroker(ctx, bourse.Options{Engine: engine, ScheduleWait: bourse.MaxDelay})
	}
	if err != nil {
		return statusOf(err), err
	}
	status, err = f(ctx, b)
	if closed := b.Close(); closed != nil && err == nil {
		return unknown, closed
	}
	return status, err
}

// check runs bourse check. It prints what was truncated from the log's tail, and then reads every message.
func check(ctx context.Context, dir string, _ options, out io.Writer) (int, error) {
	var told notes
	as := bourse.LocalOptions{ReadOnly: true, Logger: slog.New(&told)}
	status, err := open(ctx, dir, as, func(ctx context.Context, b *bourse.Broker) (int, error) {
		if _, err := io.WriteString(out, told.text()); err != nil {
			return unknown, err
		}
		return readAll(ctx, b, out)
	})
	return status, alone(err)
}

func readAll(ctx context.Context, b *bourse.Broker, out io.Writer) (int, error) {
	messages, bad, size := 0, 0, int64(0)
	queues := b.Stats().Queues
	for _, q := range queues {
		for m, err := range b.Browse(ctx, q.Name, bourse.BrowseOptions{}) {
			switch {
			case err == nil:
				messages++
				size += int64(len(m.Body))
			case m == nil || noDescriptor(err):
				return unknown, err
			default:
				bad++
				if _, err := fmt.Fprintln(out, err); err != nil {
					return unknown, err
				}
			}
		}
	}
	_, err := fmt.Fprintf(out, "%d queues, %d messages with %d bytes of bodies, %d damaged\n", len(queues), messages, size, bad)
	if err != nil {
		return unknown, err
	}
	if bad > 0 {
		return damaged, nil
	}
	return well, nil
}

// stats prints a table of the queues.
func stats(_ context.Context, b *bourse.Broker, _ options, out io.Writer) (int, error) {
	all, err := statsOf(b)
	if err != nil {
		return unknown, err
	}
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', tabwriter.AlignRight)
	_, _ = fmt.Fprintln(w, "queue\tready\tdelayed\tdying\tbytes\tenqueued\tacked\tdead\t") // Flush returns the error
	for _, q := range all.Queues {
		_, _ = fmt.Fprintf(w, "%s\t%d\t%d\t%d\t%d\t%d\t%d\t%d\t\n",
			plain(q.Name), q.Ready, q.Delayed, q.Dying, q.Bytes, q.Enqueued, q.Acked, q.Dead)
	}
	if err := w.Flush(); err != nil {
		return unknown, err
	}
	disk, memory := all.Storage, all.Memory
	_, err = fmt.Fprintf(out, "%d bytes on disk in %d files, %d bytes of memory for messages and ids\n",
		disk.Bytes, disk.Segments+disk.Spares, memory.Waiting+memory.IDs)
	if err != nil {
		return unknown, err
	}
	for _, s := range all.Schedules {
		next := s.Next.String()
		if s.Next.IsZero() {
			next = "never"
		}
		if _, err := fmt.Fprintln(out, scheduleLine(next, s)); err != nil {
			return unknown, err
		}
	}
	return well, nil
}

// scheduleLine describes a schedule whose next run is at next.
func scheduleLine(next string, s bourse.ScheduleStats) string {
	line := fmt.Sprintf("schedule %s: next %s, fired %d, skipped %d", plain(s.Name), next, s.Fired, s.Skipped)
	if s.Unroutable > 0 {
		line += fmt.Sprintf(", dropped %d", s.Unroutable)
	}
	if s.NoRoute != "" {
		line += "; reaches no queue: " + s.NoRoute
	}
	return line
}

// plain returns name unchanged, or quoted if it could be mistaken for another name: if it has unprintable characters, or leading, trailing
// or repeated spaces.
func plain(name string) string {
	quoted := strconv.Quote(name)
	if len(quoted) == len(name)+2 && strings.Join(strings.Fields(name), " ") == name {
		return name
	}
	return quoted
}
