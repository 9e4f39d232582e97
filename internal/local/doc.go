// Package local is the engine of a single process: replay, group commit, checkpoints and backups, and a log in memory.
package local
