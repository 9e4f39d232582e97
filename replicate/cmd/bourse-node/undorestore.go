package main

import (
	"errors"
	"fmt"

	"github.com/boursemq/bourse/internal/cli"
	"github.com/boursemq/bourse/replicate/internal/offline"
)

var undoRestoreCommand = cli.Command{
	Name:  "undo-restore",
	Args:  "-dir DIR ID",
	Does:  "brings back the data that a stopped node had before the restore, import or recovery with -restore-id ID",
	Flags: cli.WithVariables([]cli.Flag{{Name: "dir", Arg: "DIR", Default: "", Usage: "the data directory of the node"}}),
	More: `Stop all nodes, run it on each of them, and start them without that -restore-id. The data of the restored cluster is
moved to DIR/replaced+undone-ID, where it stays. A node that had no data before the restore joins as a new one.
The command can be repeated, also before every start. If there is nothing to undo, it says so and exits with status 0.
`,
	Run: undoRestore,
}

func undoRestore(c cli.Call) error {
	args, err := c.Parse(1, 1)
	if err != nil {
		return err
	}
	dir, id := cli.Option[string](c, "dir"), args[0]
	if dir == "" {
		return errors.New("name the data directory of the node with -dir")
	}
	undone, err := offline.Undo(c.Context(), dir, id)
	if errors.Is(err, offline.ErrNothingToUndo) {
		return c.Print(err.Error())
	}
	if err != nil {
		return err
	}
	report := fmt.Sprintf("%s has its data from before the restore %s again; start all nodes without that -restore-id\n", dir, id)
	if !undone.Returned {
		report = fmt.Sprintf("warning: %s has no data from before the restore %s, so this node joins the nodes that have such data, or "+
			"waits for them; start all nodes without that -restore-id\n", dir, id)
	}
	if undone.Kept != "" {
		report += fmt.Sprintf("the data of the restored cluster is in %s; bourse-node backup can save it from there", undone.Kept)
	}
	return c.Print(report)
}
