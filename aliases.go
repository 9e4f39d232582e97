package bourse

import (
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/machine"
)

type (
	instant = machine.Instant // on the broker's clock, unless a comment says otherwise
	queueID = machine.QueueID
)

// errorf is fmt.Errorf for the errors of this package: it makes the text begin with the name of the package, once.
func errorf(format string, args ...any) error { return errtext.Errorf(format, args...) }
