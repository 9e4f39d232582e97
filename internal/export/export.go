// Package export forwards to internal/offline/export. Released versions of the module replicate import it under this path, and they must
// compile with every later version of the root module. New code does not use it.
package export

import "github.com/boursemq/bourse/internal/offline/export"

// Group is export.Group.
type Group = export.Group

// These are the functions that the released versions call.
var (
	Groups     = export.Groups
	NewMachine = export.NewMachine
	Write      = export.Write
)
