// Package cli is the program bourse, whose commands cmd/bourse documents. It is a package so that bourse-node, which links the Raft library
// and therefore lives in the module of package replicate, can be made of the same parts; see Program.
//
// Most commands are clients of the HTTP API of package admin. For a directory or a connection, that API runs in this process.
package cli
