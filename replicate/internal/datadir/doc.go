// Package datadir knows what is in the directory of a node: the names and formats of its files, its locks, and how to move its data aside.
// It makes no decision about the cluster.
//
// A small file is replaced atomically and durably, can be written on a full disk as long as ballast is left, and gets the owner and the
// group access of the directory. A change of several files is ordered so that the next start completes it after a crash.
//
// The package has no goroutines. A process-wide lock guards the set of claimed directories, and each of them has one for its ballast.
// Importing the package replaces Pebble's default file system, see claim.go.
//
// # Files
//
//   - names.go: the names of all files and folders
//   - claim.go: keeping two nodes of one process out of one directory, and telling each of its own faults
//   - openlog.go, logowner.go: opening and verifying the log, and whose log it is
//   - identityfile.go, membersfile.go, addressfile.go, featuresfile.go: the files IDENTITY, MEMBERS, members+addresses and FEATURES
//   - settlementsfile.go: the acks of a broker that has closed without a quorum
//   - origin.go: the files ORIGIN and YIELDED, which are about restored clusters
//   - disk.go: renaming and removing durably, and the file system through which all changes go
//   - smallfile.go: writing small files, and their checksums
//   - foreign.go: refusing a directory that holds other data
//   - hostname.go: migration after a change of the host name or the mount path, and Dragonboat's own small files
//   - moveaside.go: moving the data aside when a node rejoins or was replaced
//   - setaside.go: setting the data of another cluster aside for a restore, and bringing it back
//   - watch.go: detecting that files were deleted or replaced while the node runs
//   - ballast.go: space that is reserved for a full disk
//   - permissions.go, permissions_unix.go, permissions_windows.go: the owner and permissions of new files, and Dragonboat's lock
//   - readlock_unix.go, readlock_windows.go: locking a directory without writing to it
//   - errors.go: the errors about a directory, and their translation into those of package bourse
package datadir
