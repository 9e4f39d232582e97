package protocol

import "github.com/boursemq/bourse/internal/backend"

// These are the errors that package remote exports and documents.
var (
	ErrDisconnected = backend.ErrDisconnected
	ErrDenied       = backend.ErrDenied
	ErrOtherBroker  = backend.ErrOtherBroker
	ErrUnsupported  = backend.ErrUnsupported
)
