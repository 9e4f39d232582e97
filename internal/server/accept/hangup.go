package accept

import (
	"errors"
	"io"
	"net"
)

// HungUp reports whether a handshake has failed only because its connection was closed or reset. The TCP probes of kubelets and load
// balancers do that every few seconds, so no listener logs it.
func HungUp(err error) bool {
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return (op.Op == "read" || op.Op == "write") && !op.Timeout()
	}
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, net.ErrClosed)
}
