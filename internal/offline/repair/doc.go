// Package repair salvages a corrupt data directory. A dry run in memory comes first, so a directory that cannot be repaired is not changed.
//
//   - repair.go: replaying what is intact into a new checkpoint
//   - report.go: naming the lost messages
package repair
