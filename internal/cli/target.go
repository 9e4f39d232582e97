package cli

import "time"

// target says how a command of bourse reaches its broker. The shared options, their help and the choice of a handler follow from it.
type target int

const (
	targetNone       target = iota + 1 // it contacts no broker
	targetImplied                      // it starts or finds its broker by itself, and lists those of sharedFlags that are meant for it
	targetAPI                          // the HTTP API, of a running program or on a directory
	targetConnection                   // a directory or -at HOST:PORT, since it needs a broker but not its files
	targetFiles                        // a closed directory
)

// needsFiles tells the user why a command with targetFiles does not work on a running broker.
const needsFiles = "this command needs the files to itself, so it works only on a closed directory"

// sharedFlags are the options that may also come before the command. The value of -H is validated after parsing, because an error from
// package flag would print it, credentials included.
var sharedFlags = []Flag{
	{Name: "at", Arg: "ADDRESS", Default: "",
		Usage: "instead of DIR, a running program that serves admin.Handler: http://HOST/PREFIX, https://HOST/PREFIX, unix:SOCKET " +
			"or unix:SOCKET:/PREFIX; or HOST:PORT[,HOST:PORT] of bourse serve or remote.NewServer"},
	{Name: "token-file", Arg: "F", Default: "",
		Usage: "for HOST:PORT, a file with a token from bourse token; default: the environment variable BOURSE_TOKEN, or else a " +
			"token that is made from the secret in BOURSE_SECRET_FILE or BOURSE_SECRET"},
	{Name: "H", Arg: "HEADER", Default: repeated{},
		Usage: "HTTP credentials, such as \"Authorization: Bearer TOKEN\"; default: the environment variable BOURSE_HEADER, which " +
			"does not show in the process list; or else, for a loopback address, USER:PASSWORD in BOURSE_LOGIN"},
	{Name: "timeout", Arg: "TIME", Default: time.Minute,
		Usage: "per request; default 1m, and none for replay, cancel and abort; 0: none"},
	{Name: "json", Default: false, Usage: "print JSON instead of a table"},
}

// connectionFlags explains those of sharedFlags that apply to targetConnection.
var connectionFlags = []Flag{
	{Name: "at", Arg: "HOST:PORT", Default: "", Usage: "instead of DIR, the address of bourse serve or remote.NewServer"},
	{Name: "token-file", Arg: "F", Default: "",
		Usage: "a file with a token from bourse token; default: the environment variable BOURSE_TOKEN"},
	{Name: "timeout", Arg: "TIME", Default: time.Duration(0), Usage: "with -at, for the whole command; default: none"},
}

const apiNotes = `If bourse serve or remote.Share has DIR open, commands go through that process. Otherwise read-only commands do not
change DIR, and modifying commands open DIR as a broker does, so overdue messages and unused queues expire. Schedules
do not run; their missed runs are left to the program.
`

// hasSharedFlags reports whether a command parses sharedFlags, if only to say why one of them does not apply.
func (t target) hasSharedFlags() bool {
	return t == targetImplied || t == targetAPI || t == targetConnection
}

// help returns the options and the text that all commands with this target have in their help.
func (t target) help() ([]Flag, string) {
	switch t {
	case targetAPI:
		return sharedFlags, apiNotes
	case targetConnection:
		return connectionFlags, "If bourse serve or remote.Share has DIR open, the command goes through that process.\n"
	case targetFiles:
		return nil, "It needs the files to itself, so no other process may have DIR open.\n"
	case targetNone, targetImplied:
	}
	return nil, ""
}
