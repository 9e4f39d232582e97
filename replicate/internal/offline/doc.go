// Package offline works on the directories of nodes that are not running. It fills a new directory from a single process or a backup, and
// it reads what survives of a cluster. It uses no network.
//
// Reading never writes to a directory, which may be the last copy. Filling can be repeated after a crash at any point, and a node refuses
// to start in a half-filled directory.
//
// Each call runs on the goroutine of its caller, apart from a temporary instance of Dragonboat and the pipe of a recovery, which end before
// it returns. Calls exclude each other, and running nodes, by the locks of the directories.
//
// # Files
//
//   - import.go: the steps of an import or a restore
//   - restoreid.go: what Config.RestoreID changes about filling a directory
//   - usedid.go: telling whether an id that was used before stands for the same source
//   - undo.go: undoing a restore
//   - importsource.go: locking and retiring the directory of a single process
//   - importgroups.go: writing the first snapshot of each group
//   - recover.go: planning, exporting and recovering
//   - recoveryplan.go: choosing the most complete copy of each group
//   - exportreplica.go: writing one replica that a revival has left out as a backup
//   - setaside.go: reading one group in the data that a node has moved aside
//   - report.go: what survives, and what may be lost
//   - stoppeddir.go: opening, locking and verifying a directory
//   - replay.go: replaying one group
//   - scratchfs.go: where the writes of an opened log go
package offline
