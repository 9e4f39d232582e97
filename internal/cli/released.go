package cli

import (
	"flag"
	"slices"
	"strings"
)

// Released versions of bourse-node define their options in their handlers, and build their help from constants. They need the names in this
// file to compile with this module.

// Parts of Command.More. A constant cannot be computed from the table, so it has a placeholder for its options.
const (
	ServeHelp  = "{ServeFlags}\n" + ServeNotes
	DumpHelp   = "{DumpFlags}\n" + DumpNotes
	BackupHelp = "" // the help of a command lists the options of its inherited form by itself
)

func expandFlagLists(more string) string {
	more = strings.ReplaceAll(more, "{ServeFlags}", flagList(describeFlags(ServeFlags)))
	return strings.ReplaceAll(more, "{DumpFlags}", flagList(describeFlags(DumpFlags)))
}

// Flags returns the set in which a handler can define options, before it calls Parse, Serve or Dump.
func (c Call) Flags() *flag.FlagSet { return c.c.flags }

// FromEnvironment lets the options that define adds come from the environment, as all options of Serve can.
func (c Call) FromEnvironment(define func()) {
	before := c.c.optionNames()
	define()
	added := slices.DeleteFunc(c.c.optionNames(), func(name string) bool { return slices.Contains(before, name) })
	c.c.environment.options = append(c.c.environment.options, added...)
}

// DefineSecrets defines SecretFlags.
func (c Call) DefineSecrets() { c.c.define(SecretFlags) }
