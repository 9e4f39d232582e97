// Command bourse-node runs a node of a cluster without a program of your own, and works on the directory of a stopped node.
//
//	bourse-node serve -dir DIR -join ADDRESSES -expect N   runs a node for other processes, as bourse serve does for a single process
//	bourse-node import -dir DIR [options] FROM             makes a new cluster from the directory of a single process
//	bourse-node restore -dir DIR [options] FILE            makes a new cluster from a backup
//	bourse-node recover -dir DIR [options] FROM...         makes a new cluster from the directories that have survived
//	bourse-node undo-restore -dir DIR ID                   brings back the data from before one of those three
//	bourse-node check DIR                                  verifies a stopped node's directory
//	bourse-node dump [options] DIR                         prints its messages as JSON, one per line
//	bourse-node backup DIR TO                              writes a backup of it
//	bourse-node prestop [options]                          waits until this machine's node may stop
//	bourse-node prepare-pod [options] DIR                  is the init container of the Helm chart
//
// It also has the commands of bourse that manage a running node, with -at. docs/reference/cli.md has the details of both programs.
package main

import "github.com/boursemq/bourse/internal/cli"

var program = cli.Program{
	Name: "bourse-node",
	Does: "runs a node of a cluster, manages a running one, and works on the directory of a stopped one",
	Commands: []cli.Command{
		serveCommand, importCommand, restoreCommand, recoverCommand, undoRestoreCommand,
		checkCommand, dumpCommand, backupCommand,
		prestopCommand, preparePodCommand,
	},
}

func main() { program.Main() }
