package main

import (
	"errors"
	"math"

	"github.com/boursemq/bourse/internal/cli"
	"github.com/boursemq/bourse/replicate"
)

const newClusterHelp = `  -dir DIR                     the data directory of the first node; it must be empty or not exist
  -secret-file FILE            default: the environment variable BOURSE_SECRET
` + clusterHelp + `
Pass the options that bourse-node serve gets next, or the same environment: -foo-bar is BOURSE_FOO_BAR.
The command uses no network, and can be repeated after a crash.
Then start this node, and the others with empty directories. They join it, and copy the queues.
`

const recoverHelp = `  -yes                         do not ask; without it and without a terminal, the command only prints what may be lost
` + newClusterHelp + `
Pass the directories of all nodes that have survived; they are only read. Confirmed messages may be missing from the new
cluster, and acked ones may be delivered again. Never start a node of the old cluster again.
`

// parseNewCluster reads the command line of a command that fills the directory of a first node from 1 to most sources.
func parseNewCluster(c cli.Call, most int) (cfg replicate.Config, from []string, err error) {
	var config func(dir string) (replicate.Config, error)
	var dir *string
	c.FromEnvironment(func() { // only the options of serve, so that no variable can stand in for -yes
		config = defineCluster(c)
		dir = c.Flags().String("dir", "", "")
		c.DefineSecrets()
	})
	from, err = c.Parse(1, most)
	if err == nil {
		cfg, err = config(*dir)
	}
	return cfg, from, err
}

// reportNewCluster ends such a command.
func reportNewCluster(c cli.Call, cfg replicate.Config, err error) error {
	if err != nil {
		return withOption(err)
	}
	return c.Print(cfg.Dir + " holds the first node of the new cluster; start it, and the others with empty directories")
}

func importDir(c cli.Call) error {
	cfg, from, err := parseNewCluster(c, 1)
	if err != nil {
		return err
	}
	c.NoteVHostsIn(from[0])
	return reportNewCluster(c, cfg, replicate.Import(c.Context(), cfg, from[0]))
}

func restore(c cli.Call) error {
	cfg, from, err := parseNewCluster(c, 1)
	if err != nil {
		return err
	}
	archive, err := c.Open(from[0])
	if err != nil {
		return err
	}
	defer func() { _ = archive.Close() }() // it is only read
	backup, err := cli.OneVHost(archive)
	if err != nil {
		return err
	}
	return reportNewCluster(c, cfg, replicate.Restore(c.Context(), cfg, backup))
}

func recoverDirs(c cli.Call) error {
	yes := c.Flags().Bool("yes", false, "")
	cfg, from, err := parseNewCluster(c, math.MaxInt)
	if err != nil {
		return err
	}
	var unprinted error
	_, err = replicate.Recover(c.Context(), cfg, from, func(r replicate.Recovery) bool {
		unprinted = c.Print(r.String())
		return unprinted == nil && (*yes || c.Confirmed("recover"))
	})
	switch {
	case unprinted != nil:
		return unprinted
	case errors.Is(err, replicate.ErrNotConfirmed):
		return errors.New("not confirmed, so nothing was written; to accept what may be lost, repeat the command with -yes")
	}
	return reportNewCluster(c, cfg, err)
}
