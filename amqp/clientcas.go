package amqp

import (
	"crypto/tls"
	"reflect"
)

// trustsSystemRoots reports whether the certificate of a client was verified without ClientCAs. Package tls then takes the roots of the
// system, from which anybody can get a certificate.
//
// A listener does not reveal its settings, and the verified chain does not tell either, since a company's own CA may be among those roots.
// So this reads the settings that the handshake has used from the connection. A test fails if a release of Go moves them.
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
