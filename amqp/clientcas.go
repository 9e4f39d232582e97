package amqp

import (
	"crypto/tls"
	"reflect"
)

// trustsSystemRoots reports whether a client's certificate was verified without ClientCAs. Package tls then uses the system's root CAs,
// from which anybody can get a certificate.
//
// A listener does not expose its tls.Config, and the verified chain is no evidence, since a company's own CA may be among the system's
// roots. So this function reads the connection's private config by reflection. A test fails if a Go release moves that field.
func trustsSystemRoots(conn *tls.Conn) bool {
	if len(conn.ConnectionState().VerifiedChains) == 0 {
		return false
	}
	config := reflect.ValueOf(conn).Elem().FieldByName("config")
	if !config.IsValid() || config.Type() != reflect.TypeFor[*tls.Config]() {
		return false
	}
	return config.Elem().FieldByName("ClientCAs").IsNil()
}
