// Command bourse-node runs a node of a cluster without a program of your own, and works on the directory of a stopped node.
//
//	bourse-node serve -dir DIR -join ADDRESSES -expect N   runs a node for other processes, as bourse serve does for a single process
//	bourse-node import -dir DIR [options] FROM             makes a new cluster from the directory of a single process
//	bourse-node restore -dir DIR [options] FILE            makes a new cluster from a backup
//	bourse-node recover -dir DIR [options] FROM...         makes a new cluster from the directories that have survived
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
		{
			Name: "serve", Args: "-dir DIR -join ADDRESSES -expect N [options]", Run: serve, More: serveHelp,
			Does: "runs a node for other processes, with the web UI, metrics and health probes",
		},
		{
			Name: "import", Args: "-dir DIR [options] FROM", Run: importDir, More: newClusterHelp,
			Does: "makes a new cluster from FROM, the directory of a stopped single process",
		},
		{
			Name: "restore", Args: "-dir DIR [options] FILE", Run: restore, More: newClusterHelp,
			Does: "makes a new cluster from a backup; - is stdin, and a directory stands for the newest of backup -keep",
		},
		{
			Name: "recover", Args: "-dir DIR [-yes] [options] FROM...", Run: recoverDirs, More: recoverHelp,
			Does: "makes a new cluster from the directories of stopped nodes, after the majority is lost for good",
		},
		{Name: "check", Args: "DIR", Run: check, More: stoppedHelp, Does: "verifies the directory of a stopped node, and lists its queues"},
		{
			Name: "dump", Args: "[options] DIR", Run: dump, More: dumpHelp,
			Does: "prints the messages of a stopped node as JSON, one per line",
		},
		{
			Name: "backup", Args: "DIR TO", Run: backup, More: stoppedHelp + "\n" + cli.BackupHelp,
			Does: "writes a backup of a stopped node to the file TO, or to bourse-backup.tar if TO is a directory",
		},
		{
			Name: "prestop", Args: "[options]", Run: prestop, More: prestopHelp,
			Does: "waits until this machine's node may stop, or lets it leave if its pod is scaled away",
		},
		{
			Name: "prepare-pod", Args: "[options] DIR", Run: preparePod, More: preparePodHelp,
			Does: "writes the zone of a pod into DIR, as the init container of the Helm chart",
		},
	},
}

func main() { program.Main() }
