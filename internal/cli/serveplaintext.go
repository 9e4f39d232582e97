package cli

import (
	"fmt"
	"net"
)

// exposure is what a listener of serve would show to the network.
type exposure struct {
	option    string
	address   *net.TCPAddr // nil: off
	logins    bool         // it carries passwords or messages
	encrypted bool
	insecure  bool   // the flag -insecure-OPTION
	remedy    string // other than that flag
}

// exposures lists the listeners. That of a node for Raft is missing, since no option can turn its TLS off.
func (cfg *serveConfig) exposures() []exposure {
	a, m := cfg.amqp, cfg.management
	return []exposure{
		{option: "listen", address: cfg.listen, logins: true, encrypted: true},
		{option: "probes", address: cfg.probes},
		{option: "http", address: cfg.http, logins: cfg.hasUI, encrypted: cfg.tls != nil, insecure: cfg.insecureHTTP,
			remedy: "-http-cert and -http-key, or -no-ui"},
		{option: "amqp", address: a.address, logins: true, insecure: a.insecure, remedy: "-amqp-cert and -amqp-key without -amqps"},
		{option: "amqps", address: a.tlsAddress, logins: true, encrypted: true},
		{option: "management", address: m.address, logins: true, encrypted: m.tls != nil, insecure: m.insecure,
			remedy: "-management-cert and -management-key"},
	}
}

// refusePlaintext is the rule for all listeners: passwords and messages leave loopback only with TLS, or with the listener's insecure flag.
func (cfg *serveConfig) refusePlaintext() error {
	for _, e := range cfg.exposures() {
		if e.address == nil || e.address.IP.IsLoopback() || !e.logins || e.encrypted || e.insecure {
			continue
		}
		return fmt.Errorf("-%[1]s %[2]s is not a loopback address, so passwords would cross the network in plaintext: "+
			"pass %[3]s, or -insecure-%[1]s on a trusted network or behind a TLS proxy", e.option, e.address, e.remedy)
	}
	return nil
}
