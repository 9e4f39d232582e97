package deploymenttest

// Goal: a certificate logs in as the user that it is in RabbitMQ, and without a flag never as one who has a password. Method: one table of
// subjects for both brokers. `.ci/check amqp/rabbitmq` runs it on RabbitMQ, with each value of ssl_cert_login_from.

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"fmt"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/boursemq/bourse/internal/server/deployment"
	"github.com/boursemq/bourse/internal/test/rabbittest"
)

// certified has subjects in the order of the certificate, as openssl takes them, with their users by subject and by common name. "-" is a
// refused login. All these users exist, and have a password.
var certified = [][3]string{
	{"O=shop/CN=worker", "CN=worker,O=shop", "worker"},
	{"O=evil/CN=admin", "-", "admin"},
	{"O=shop/CN=nameless", "CN=nameless,O=shop", "-"},
	{"DC=com/DC=example/CN=ann", "CN=ann,DC=example,DC=com", "ann"},
	{"C=DE/ST=Berlin/L=Berlin/O=shop/OU=it/CN=bob/email=bob@example.com",
		"EMAILADDRESS=bob@example.com,CN=bob,OU=it,O=shop,L=Berlin,ST=Berlin,C=DE", "bob"},
	{"DC=org/UID=7", "UID=7,DC=org", "-"},
	{"CN=Users/CN=eve", "CN=eve,CN=Users", "Users,eve"},
	{"OU=a+CN=both", "OU=a+CN=both", "both"},
	{`O=Shop, Inc. <"a;b">/CN=#x=y~ `, `CN=\#x=y\7E\ ,O=Shop\, Inc. \<\"a\;b\"\>`, "-"},
	{"CN=größe", `CN=gr\C3\B6\C3\9Fe`, "größe"},
	{"SN=a/GN=b/title=c/initials=d/generation=e/pseudonym=f/serial=1",
		"SERIALNUMBER=1,PSEUDONYM=f,GENERATIONQUALIFIER=e,INITIALS=d,TITLE=c,GIVENNAME=b,SN=a", "-"},
	{"street=g/postcode=2/qualifier=h/CN=far", "CN=far,2.5.4.46=h,2.5.4.17=2,2.5.4.9=g", "far"},
}

var attributes = map[string]asn1.ObjectIdentifier{
	"CN": {2, 5, 4, 3}, "SN": {2, 5, 4, 4}, "serial": {2, 5, 4, 5}, "C": {2, 5, 4, 6}, "L": {2, 5, 4, 7}, "ST": {2, 5, 4, 8},
	"street": {2, 5, 4, 9}, "O": {2, 5, 4, 10}, "OU": {2, 5, 4, 11}, "title": {2, 5, 4, 12}, "postcode": {2, 5, 4, 17},
	"GN": {2, 5, 4, 42}, "initials": {2, 5, 4, 43}, "generation": {2, 5, 4, 44}, "qualifier": {2, 5, 4, 46}, "pseudonym": {2, 5, 4, 65},
	"email": {1, 2, 840, 113549, 1, 9, 1}, "UID": {0, 9, 2342, 19200300, 100, 1, 1}, "DC": {0, 9, 2342, 19200300, 100, 1, 25},
}

// authority is a CA. All its certificates have its own key.
type authority struct {
	t    *testing.T
	key  *ecdsa.PrivateKey
	cert *x509.Certificate
	pool *x509.CertPool
}

func newAuthority(t *testing.T) *authority {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "CA"}, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	a := &authority{t: t, key: key, cert: template, pool: x509.NewCertPool()}
	a.cert = a.sign(template).Leaf
	a.pool.AddCert(a.cert)
	return a
}

func (a *authority) sign(template *x509.Certificate) tls.Certificate {
	template.NotBefore = time.Now().Add(-time.Hour)
	template.NotAfter = time.Now().AddDate(1, 0, 0)
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, a.key.Public(), a.key)
	require.NoError(a.t, err)
	leaf, err := x509.ParseCertificate(der)
	require.NoError(a.t, err)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: a.key, Leaf: leaf}
}

func (a *authority) forServer() tls.Certificate {
	return a.sign(&x509.Certificate{Subject: pkix.Name{CommonName: "server"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}})
}

func (a *authority) forClient(subject string) tls.Certificate {
	var name pkix.RDNSequence
	for part := range strings.SplitSeq(subject, "/") {
		var set pkix.RelativeDistinguishedNameSET
		for attribute := range strings.SplitSeq(part, "+") {
			key, text, _ := strings.Cut(attribute, "=")
			var value any = text
			if key == "DC" || key == "email" {
				value = asn1.RawValue{Tag: asn1.TagIA5String, Bytes: []byte(text)}
			}
			set = append(set, pkix.AttributeTypeAndValue{Type: attributes[key], Value: value})
		}
		name = append(name, set)
	}
	raw, err := asn1.Marshal(name)
	require.NoError(a.t, err)
	return a.sign(&x509.Certificate{RawSubject: raw})
}

// userAt returns the user for whom a server takes a subject, or "-". A user who may declare nothing learns its name from the refusal.
func (a *authority) userAt(address, subject string) string {
	socket, err := tls.Dial("tcp", address, &tls.Config{RootCAs: a.pool, Certificates: []tls.Certificate{a.forClient(subject)}})
	require.NoError(a.t, err)
	c, err := logIn(a.t, socket, "EXTERNAL", "", "/")
	defer c.close()
	if err != nil {
		require.Regexp(a.t, "^403 ", err, subject)
		return "-"
	}
	_, name, _ := strings.Cut(c.run("queue q"), "refused for user '")
	return strings.TrimSuffix(name, "'")
}

// serve adds a TLS listener to a deployment with users who may do nothing. Each is its name and its fields.
func (a *authority) serve(by deployment.CertLogin, users map[string]string) (s *site, address string) {
	var entries []string
	for name, fields := range users {
		entries = append(entries, fmt.Sprintf(`users {"name":%q,%s}`, name, fields), allowed(name, "/", "", "", ""))
	}
	s = serveWith(a.t, read(a.t, fileOf(entries...), deployment.Scope{}), deployment.Options{CertLogin: by})
	config := &tls.Config{Certificates: []tls.Certificate{a.forServer()}, ClientCAs: a.pool, ClientAuth: tls.RequireAndVerifyClientCert}
	l, err := tls.Listen("tcp", "127.0.0.1:0", config)
	require.NoError(a.t, err)
	go s.AMQP().Serve(l) // ends with Shutdown, which waits for it
	return s, l.Addr().String()
}

func certifiedUsers() map[string]string {
	users := map[string]string{}
	for _, row := range certified {
		users[row[1]] = `"password":"password"`
		users[row[2]] = `"password":"password"`
	}
	delete(users, "-")
	return users
}

func TestCertificatesAsInRabbitMQ(t *testing.T) {
	a := newAuthority(t)
	_, bySubject := a.serve(deployment.CertLoginSubject, certifiedUsers())
	_, byName := a.serve(deployment.CertLoginCommonName, certifiedUsers())
	s, byDefault := a.serve("", certifiedUsers())
	for _, row := range certified {
		assert.Equal(t, row, [3]string{row[0], a.userAt(bySubject, row[0]), a.userAt(byName, row[0])})
		assert.Equal(t, "-", a.userAt(byDefault, row[0]), "without the flag")
	}
	require.Contains(t, s.logged(), "only with -amqp-cert-login subject or common-name: admin")
}

func TestCertificatesOfUsersWithoutAPassword(t *testing.T) {
	const none, inHex = `"password_hash":""`, "CN=old,0.9.2342.19200300.100.1.25=#1303636f6d"
	a := newAuthority(t)
	users := map[string]string{
		"CN=ann,DC=com": none, inHex: none, "worker": none, "CN=worker,O=root": `"password":"password"`, "CN=bob,O=shop": none,
		"plugin": `"password_hash":"c2FsdA==","hashing_algorithm":"bcrypt"`,
		"blank":  `"password_hash":"c2FsdGNHmtaaCQslgnfsj7pvmUGaL/skiYFRBlfJRMzRFI6X"`, // of the empty password
	}
	_, address := a.serve("", users)
	for subject, want := range map[string]string{
		"DC=com/CN=ann": "CN=ann,DC=com", "DC=com/CN=old": inHex, "O=shop/CN=worker": "worker", "O=root/CN=worker": "-", "CN=plugin": "-",
		"O=shop/CN=bob": "CN=bob,O=shop", "O=evil/CN=CN=bob,O=shop": "-", "CN=blank": "blank",
	} {
		assert.Equal(t, want, a.userAt(address, subject), subject)
	}
	_, address = a.serve(deployment.CertLoginSubject, users)
	assert.Equal(t, inHex, a.userAt(address, "DC=com/CN=old"))
}

func TestRealRabbitMQCertificates(t *testing.T) {
	a, dir := newAuthority(t), t.TempDir()
	saved := func(name, typ string, der []byte) string {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), pem.EncodeToMemory(&pem.Block{Type: typ, Bytes: der}), 0o600))
		return filepath.Join(dir, name)
	}
	key, err := x509.MarshalPKCS8PrivateKey(a.key)
	require.NoError(t, err)
	free, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	address := free.Addr().String()
	require.NoError(t, free.Close())
	n := rabbittest.Start(t, true, "listeners.ssl.1 = "+address, "auth_mechanisms.1 = EXTERNAL", "ssl_options.verify = verify_peer",
		"ssl_options.cacertfile = "+saved("ca", "CERTIFICATE", a.cert.Raw), "ssl_options.keyfile = "+saved("key", "PRIVATE KEY", key),
		"ssl_options.certfile = "+saved("cert", "CERTIFICATE", a.forServer().Leaf.Raw))
	for name, fields := range certifiedUsers() {
		n.Call("PUT", "users/"+url.PathEscape(name), `{"tags":"",`+fields+`}`)
		n.Call("PUT", "permissions/%2F/"+url.PathEscape(name), `{"configure":"","write":"","read":""}`)
	}
	for column, from := range []string{"distinguished_name", "common_name"} {
		n.Control("eval", "application:set_env(rabbit, ssl_cert_login_from, "+from+").")
		for _, row := range certified {
			assert.Equal(t, row[1+column], a.userAt(address, row[0]), "%s of %s", from, row[0])
		}
	}
}
