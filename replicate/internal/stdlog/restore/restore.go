// Package restore undoes what capnslog does to the standard logger. It imports nothing else, so that it is initialized right after
// capnslog, before other packages log or change the logger. See package stdlog.
package restore

import (
	_ "github.com/lni/goutils/logutil/capnslog" // to be initialized after it

	"github.com/boursemq/bourse/replicate/internal/stdlog"
)

func init() { stdlog.Restore() }
