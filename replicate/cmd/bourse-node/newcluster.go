package main

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math"
	"slices"

	"github.com/boursemq/bourse/internal/cli"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/offline"
)

// newClusterFlags has variables only for the options of serve, so that no variable can stand in for -only-on or -yes.
var newClusterFlags = slices.Concat(cli.WithVariables([]cli.Flag{
	{Name: "dir", Arg: "DIR", Default: "", Usage: "the data directory of the first node; without -restore-id it must be empty"},
}, cli.SecretFlags, clusterFlags), []cli.Flag{
	{Name: "only-on", Arg: "NAME", Default: "", Usage: "do nothing unless -name is NAME; for a command that runs on every node"},
})

const newClusterNotes = `Pass the options that bourse-node serve gets next, or the same environment: -foo-bar is BOURSE_FOO_BAR.
The directory keeps -cluster, -replicas, -name, -zone and -restore-id. The other options are only checked.
The command uses no network, and can be repeated after a crash.
Then start this node, and the others with empty directories. They join it, and copy the queues.

With -restore-id the command can run before every start. It moves other data in DIR aside, and does nothing if DIR is of
that restore already, or if the source does not exist. It then exits with status 0, and prints a warning unless DIR was
filled from this very source. Give serve the same -restore-id on all nodes, whatever data they have.
`

// errNotHere ends a command whose -only-on names another node. That is no failure.
var errNotHere = errors.New("nothing was done")

// parseNewCluster reads the command line of a command that fills the directory of a first node from 1 to most sources.
func parseNewCluster(c cli.Call, most int) (cfg replicate.Config, from []string, err error) {
	from, err = c.Parse(1, most)
	onlyOn := cli.Option[string](c, "only-on")
	if err == nil {
		cfg, err = clusterConfig(c, cli.Option[string](c, "dir"))
	}
	cfg.Logger = slog.New(slog.DiscardHandler) // the command prints its own results
	switch {
	case err != nil || onlyOn == "":
	case cfg.Name == "":
		err = errors.New("-only-on needs -name")
	case cfg.Name != onlyOn:
		err = fmt.Errorf("%w: this is node %s, and the command is only for node %s", errNotHere, cfg.Name, onlyOn)
	}
	return cfg, from, err
}

// fillUnlessUsed calls fill, and ends the command. If -restore-id was used before, fill does nothing, and compare tells whether the
// operator gets the data that the command line names.
func fillUnlessUsed(c cli.Call, cfg replicate.Config, compare func(*offline.UsedID) (warning string), fill func() error) error {
	used, _ := offline.FindUsedID(cfg.Dir, cfg.RestoreID) // fill reports the error
	if err := fill(); err != nil || used == nil {
		return reportNewCluster(c, cfg, err)
	}
	if warning := compare(used); warning != "" {
		return c.Print("warning: " + warning)
	}
	if used.InUse {
		return c.Print(fmt.Sprintf("warning: nothing was done, because the restore ID %s was used before, and its cluster has been "+
			"running since. %s keeps its present data. To replace that data, use a new ID", cfg.RestoreID, cfg.Dir))
	}
	return reportNewCluster(c, cfg, nil)
}

// reportNewCluster ends such a command.
func reportNewCluster(c cli.Call, cfg replicate.Config, err error) error {
	switch {
	case errors.Is(err, errNotHere):
		return c.Print(err.Error())
	case cfg.RestoreID != "" && errors.Is(err, replicate.ErrNothingToImport): // the source is usually deleted after the restore
		return c.Print(fmt.Sprintf("warning: nothing was done: %v. If the path is wrong, correct it. Otherwise this node joins the "+
			"cluster with -restore-id %s, or waits for it and keeps its data", err, cfg.RestoreID))
	case err != nil:
		return withOption(err)
	case cfg.RestoreID != "":
		return c.Print(fmt.Sprintf("%s has the data of the restore %s; start all nodes with that -restore-id", cfg.Dir, cfg.RestoreID))
	}
	return c.Print(cfg.Dir + " holds the first node of the new cluster; start it, and the others with empty directories")
}

var importCommand = cli.Command{
	Name:  "import",
	Args:  "-dir DIR [options] FROM",
	Does:  "makes a new cluster from FROM, the directory of a stopped single process",
	Flags: newClusterFlags,
	More:  newClusterNotes,
	Run:   importDir,
}

func importDir(c cli.Call) error {
	cfg, from, err := parseNewCluster(c, 1)
	if err != nil {
		return reportNewCluster(c, cfg, err)
	}
	c.NoteVHostsIn(from[0])
	compare := func(used *offline.UsedID) string {
		if datadir.BrokerFile(from[0]) == "" { // a program that imports at each start needs no warning of that, but an operator does
			return fmt.Sprintf("nothing was done: %s has no data of a single process. If the path is wrong, correct it and use a new ID, "+
				"since %s was used before", from[0], cfg.RestoreID)
		}
		return used.CompareDir(from[0])
	}
	return fillUnlessUsed(c, cfg, compare, func() error { return replicate.Import(c.Context(), cfg, from[0]) })
}

var restoreCommand = cli.Command{
	Name:  "restore",
	Args:  "-dir DIR [options] FILE",
	Does:  "makes a new cluster from a backup; - is stdin, and a directory stands for the newest of backup -keep",
	Flags: newClusterFlags,
	More:  newClusterNotes,
	Run:   restore,
}

func restore(c cli.Call) error {
	cfg, from, err := parseNewCluster(c, 1)
	if err != nil {
		return reportNewCluster(c, cfg, err)
	}
	archive, err := c.OpenBackup(from[0])
	if cfg.RestoreID != "" && errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("%w: %w", replicate.ErrNothingToImport, err)
	}
	if err != nil {
		return reportNewCluster(c, cfg, err)
	}
	defer func() { _ = archive.Close() }() // it is only read
	backup, err := cli.OneVHost(archive)
	if err != nil {
		return err
	}
	// With a Logger that discards, Restore does not read the archive for an ID that was used before.
	compare := func(used *offline.UsedID) string { return used.CompareArchive(c.Context(), backup) }
	return fillUnlessUsed(c, cfg, compare, func() error { return replicate.Restore(c.Context(), cfg, backup) })
}

var recoverCommand = cli.Command{
	Name: "recover",
	Args: "-dir DIR [-yes] [options] FROM...",
	Does: "makes a new cluster from the directories of stopped nodes, after the majority is lost for good",
	Flags: slices.Concat([]cli.Flag{
		{Name: "yes", Default: false, Usage: "do not ask; without it and without a terminal, the command only prints what may be lost"},
	}, newClusterFlags),
	More: newClusterNotes + `
Pass the directories of all nodes that have survived; they are only read. Confirmed messages may be missing from the new
cluster, and acked ones may be delivered again. With -restore-id, DIR may be one of them.
Never start a node of the old cluster again without -restore-id.
`,
	Run: recoverDirs,
}

func recoverDirs(c cli.Call) error {
	cfg, from, err := parseNewCluster(c, math.MaxInt)
	if err != nil {
		return reportNewCluster(c, cfg, err)
	}
	compare := func(used *offline.UsedID) string { return used.CompareSurvivors(c.Context(), from) }
	return fillUnlessUsed(c, cfg, compare, func() error { return recoverIfConfirmed(c, cfg, from) })
}

func recoverIfConfirmed(c cli.Call, cfg replicate.Config, from []string) error {
	var unprinted error
	_, err := replicate.Recover(c.Context(), cfg, from, func(r replicate.Recovery) bool {
		unprinted = c.Print(r.String())
		return unprinted == nil && (cli.Option[bool](c, "yes") || c.Confirmed("recover"))
	})
	switch {
	case unprinted != nil:
		return unprinted
	case errors.Is(err, replicate.ErrNotConfirmed):
		return errors.New("not confirmed, so nothing was written; to accept what may be lost, repeat the command with -yes")
	}
	return err
}
