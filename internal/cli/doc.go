// Package cli implements the program bourse, whose commands are documented in cmd/bourse. It is a package so that bourse-node can reuse it;
// see Program. That program links Dragonboat, and therefore lives in the module of package replicate.
//
// Bourse returns the table of commands, from which the parser, the help and the reference derive.
//
// Most commands are clients of the HTTP API of package admin. For a directory or a connection, that API runs in this process.
package cli
