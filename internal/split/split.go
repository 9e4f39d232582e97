// Package split forwards to internal/offline/split. Released versions of the module replicate import it under this path, and they must
// compile with every later version of the root module. New code does not use it.
package split

import "github.com/boursemq/bourse/internal/offline/split"

// Source is split.Source.
type Source = split.Source

// Open is split.Open.
var Open = split.Open
