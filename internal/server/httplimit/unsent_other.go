//go:build !linux

package httplimit

import "net"

func limitUnsent(net.Conn) {}
