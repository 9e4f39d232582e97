// Command bourse inspects, backs up and repairs a broker's data directory, manages a running broker, and runs one by itself.
//
//	bourse check DIR              verifies every message, and reports corruption and any log tail truncated after a crash
//	bourse stats DIR              prints statistics for queues, schedules, disk and memory
//	bourse dump [options] DIR     prints the messages as JSON, one per line
//	bourse compact DIR            reclaims the disk space of removed messages
//	bourse repair DIR             recovers the intact data from a corrupt directory, and reports what was lost
//	bourse backup DIR TO          writes a backup to the file TO, or to bourse-backup.tar if TO is a directory
//	bourse restore FROM DIR       creates DIR from a backup; DIR must be empty or not exist
//	bourse help [COMMAND]         explains the commands
//	bourse version                prints the version
//
// The following commands, and stats, work either on a directory, or with -at on a program that serves admin.Handler or package remote:
//
//	bourse top DIR                     shows the largest queues and their throughput, continuously
//	bourse browse DIR QUEUE            lists messages
//	bourse find DIR ID                 searches all queues for messages
//	bourse tail DIR QUEUE              shows messages as they arrive
//	bourse status DIR QUEUE ID         shows the state, the timeline or the result of a job
//	bourse signal DIR QUEUE ID NAME V  sends a signal with the value V to a durable job
//	bourse finished DIR QUEUE          lists the jobs that have finished
//	bourse replay -all DIR             moves dead letters back to their source queues
//	bourse cancel -id ID DIR QUEUE     deletes the matching messages
//	bourse abort DIR QUEUE ID          deletes a job, and stops its handler
//	bourse purge -all DIR QUEUE        deletes all ready and delayed messages
//	bourse pause DIR QUEUE             pauses deliveries until bourse resume
//	bourse publish DIR QUEUE BODY      publishes a message
//	bourse flows DIR                   lists the flows
//	bourse flow DIR ID                 shows the status of a flow, and bourse steps DIR ID its steps
//	bourse cancel-flow DIR ID          cancels a flow
//	bourse retry-flow DIR ID           continues a flow from its dead steps
//	bourse skip-step DIR ID STEP       gives up a step of a flow
//	bourse clients DIR                 lists the processes that use the broker, with their consumers
//	bourse disconnect DIR ID           ends the session of one of them
//	bourse definitions import FILE DIR imports a RabbitMQ definitions file; export writes one
//
// bourse cluster -at URL shows or changes the members of a cluster, rebalances its replicas, lists or pauses their moves, or runs a health
// probe. bourse bench measures throughput and latency.
//
// bourse serve -dir DIR runs a broker for other processes. bourse secret and bourse token NAME print its credentials.
//
// serve -offsite, and restore and check with an s3:// URL, need the build of this program in the module
// github.com/boursemq/bourse/s3bucket. The releases have that one.
//
// The program bourse-node, in the module github.com/boursemq/bourse/replicate, runs a node of a cluster and works on a node's directory.
//
// If a process has opened the directory with remote.Share, commands go through that process. Only check, repair and restore need the files
// to themselves.
//
// Offline commands show the state that a broker would recover if it started now: unacked messages are requeued, and elapsed delays and TTLs
// have taken effect. Read-only commands write nothing. Modifying commands, such as compact and publish, open the directory as a broker
// does, and so make these changes permanent. Schedules do not run: missed runs are left to the program, which may change or delete the
// schedule first.
//
// The exit status is 0 on success, 1 if corruption was found, and 2 for any other error, for example if the directory is not a broker's, is
// in use and not shared, or the command line is invalid. docs/reference/cli.md has the details.
package main

import "github.com/boursemq/bourse/internal/cli"

func main() { cli.Main() }
