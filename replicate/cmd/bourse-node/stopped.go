package main

import (
	"errors"
	"io"

	"github.com/boursemq/bourse/internal/cli"
	"github.com/boursemq/bourse/replicate"
)

const stoppedNotes = `It only reads DIR, which no node may have open. The directory shows what this node knew when it stopped.
Other nodes may know more. For a running cluster, dump and backup take -at HOST:PORT in place of DIR.
`

var checkCommand = cli.Command{
	Name: "check",
	Args: "DIR",
	Does: "verifies the directory of a stopped node, and lists its queues",
	More: stoppedNotes,
	Run:  check,
}

func check(c cli.Call) error {
	args, err := c.Parse(1, 1)
	if err != nil {
		return err
	}
	r, err := replicate.Check(c.Context(), args[0])
	if errors.Is(err, replicate.ErrDamaged) {
		c.FoundCorruption()
	} else if err != nil {
		return err
	}
	return errors.Join(err, c.Print(r.Contents()))
}

var dumpCommand = cli.Command{
	Name:  "dump",
	Args:  "[options] DIR",
	Does:  "prints the messages of a stopped node as JSON, one per line",
	Flags: cli.DumpFlags,
	More: cli.DumpNotes + "\n" + stoppedNotes + `
The messages are first copied to a temporary directory, which the variable TMPDIR can move. Those that were unacked
are shown as ready, with one more failure.
`,
	Run: dump,
}

func dump(c cli.Call) error {
	return c.Dump(func(dir string, to io.Writer) error { return export(c, dir, to) })
}

var backupCommand = cli.Command{
	Name: "backup",
	Args: "DIR TO",
	Does: "writes a backup of a stopped node to the file TO, or to bourse-backup.tar if TO is a directory; - is stdout",
	More: stoppedNotes,
	Run:  backup,
}

func backup(c cli.Call) error {
	args, err := c.Parse(2, 2)
	if err != nil {
		return err
	}
	return c.WriteBackup(args[1], func(to io.Writer) error { return export(c, args[0], to) })
}

func export(c cli.Call, dir string, to io.Writer) error {
	r, err := replicate.Export(c.Context(), to, dir)
	if err == nil && r.Corrupt() {
		c.Note("%s has corrupt data, which is left out; bourse-node check lists it", dir)
		c.FoundCorruption()
	}
	return err
}
