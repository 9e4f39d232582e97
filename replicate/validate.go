package replicate

import (
	"cmp"
	"fmt"
	"os"
	"slices"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/credential"
	"github.com/boursemq/bourse/replicate/internal/clustermap"
	"github.com/boursemq/bourse/replicate/internal/datadir"
	"github.com/boursemq/bourse/replicate/internal/hostport"
	"github.com/boursemq/bourse/replicate/internal/membership"
	"github.com/boursemq/bourse/replicate/internal/peers"
	"github.com/boursemq/bourse/replicate/internal/transport"
)

// checkFixed validates the fields of a cluster with Members.
func (c Config) checkFixed() error {
	const without = "works only with Join and Expect, not with Members"
	switch {
	case c.NodeID == 0 && len(c.Members) == 0 && c.RaftAddress == "":
		return invalid("NodeID", "must not be 0; set Join and Expect, or for fixed members NodeID, RaftAddress and Members")
	case c.NodeID == 0:
		return invalid("NodeID", "must not be 0")
	case len(c.Members) == 0:
		return invalid("Members", "is empty")
	case len(c.Members) > MaxMembers:
		return invalid("Members", "has %d members, the limit is %d", len(c.Members), MaxMembers)
	case c.Members[c.NodeID] == "":
		return invalid("Members", "has no member %d, which is NodeID", c.NodeID)
	case c.Members[c.NodeID] != c.RaftAddress:
		return invalid("RaftAddress", "%q is not the address of member %d, %q", c.RaftAddress, c.NodeID, c.Members[c.NodeID])
	case c.Advertise != "":
		return invalid("Advertise", "%s; use RaftAddress", without)
	case c.CertName != "":
		return invalid("CertName", without)
	case c.ReplaceAfter != 0:
		return invalid("ReplaceAfter", without)
	case c.Replicas != 0 && c.Replicas != EveryNode:
		return invalid("Replicas", without)
	case c.Zone != "":
		return invalid("Zone", without)
	case c.RestoreID != "":
		return invalid("RestoreID", without)
	}
	return nil
}

// checkJoin validates the fields of a cluster with Join.
func (c Config) checkJoin() error {
	const with = "cannot be combined with Join and Expect; "
	switch {
	case len(c.Members) > 0:
		return invalid("Members", with+"remove it, since the directory knows the members")
	case c.NodeID != 0:
		return invalid("NodeID", with+"remove it, since the directory has the id")
	case c.RaftAddress != "":
		return invalid("RaftAddress", with+"use Advertise")
	case c.Expect < 1 || c.Expect > MaxMembers:
		return invalid("Expect", "%d is not between 1 and %d; it is the number of voters, usually 3", c.Expect, MaxMembers)
	case len(c.Join) == 0 && c.Expect > 1:
		return invalid("Join", "is empty; name the instances, or a DNS name that stands for them")
	case len(c.Join) > transport.MaxJoinAddresses:
		return invalid("Join", "has %d addresses, the limit is %d", len(c.Join), transport.MaxJoinAddresses)
	case c.Listen == "" && c.Advertise == "":
		return invalid("Listen", `is empty; set it to an address such as ":7000"`)
	case c.CAFile != "" && c.CertName == "":
		return invalid("CertName", "is empty; with Join and PEM files it is the name that the certificates of all nodes have, "+
			"since otherwise any certificate of the CA could join")
	case c.CAFile == "" && c.CertName != "":
		return invalid("CertName", "works only with CAFile, CertFile and KeyFile")
	case c.CertName != "" && hostport.CheckHost(c.CertName) != nil:
		return invalid("CertName", "%v", hostport.CheckHost(c.CertName))
	case c.Replicas != 0 && c.Replicas != EveryNode && !clustermap.ValidReplicas(c.Replicas):
		return invalid("Replicas", "%d is not 1, 3, 5 or EveryNode, which is -1", c.Replicas)
	case !peers.ValidZone(c.Zone):
		return invalid("Zone", "%.80q is not up to %d printable ASCII characters without spaces", c.Zone, peers.MaxZoneBytes)
	case c.RestoreID != "" && membership.CheckLabel(c.RestoreID) != nil:
		return invalid("RestoreID", "%.80q %v", c.RestoreID, membership.CheckLabel(c.RestoreID))
	case c.ReplaceAfter > 0 && c.ReplaceAfter < 10*c.timing().Election():
		return invalid("ReplaceAfter", "%v is less than %v, which a restart may take", c.ReplaceAfter, 10*c.timing().Election())
	}
	for _, address := range c.Join {
		if err := c.checkDialed("Join", address); err != nil {
			return err
		}
	}
	if c.Advertise != "" {
		return c.checkDialed("Advertise", c.Advertise)
	}
	return nil
}

func (c Config) checkDialed(field, address string) error {
	switch err := hostport.Check(address); {
	case err != nil:
		return invalid(field, "%q: %v", address, err)
	case hostport.IsUnspecified(hostport.Host(address)):
		return invalid(field, "%q is no address that other nodes can dial", address)
	case c.InsecureLoopback && !hostport.IsLoopback(hostport.Host(address)):
		return invalid(field, "%q is not a loopback address, and InsecureLoopback is set; use 127.0.0.1, or set Secret", address)
	}
	return nil
}

func invalid(field, format string, args ...any) error {
	return &bourse.InvalidError{Field: "Config." + field, Reason: fmt.Sprintf(format, args...)}
}

// checkAddresses validates the addresses of the members, and Listen.
func (c Config) checkAddresses() error {
	taken := map[string]uint64{}
	for id, addr := range c.Members {
		if id == 0 {
			return invalid("Members", "has a member 0")
		}
		if err := hostport.Check(addr); err != nil {
			return invalid("Members", "address %q of member %d: %v", addr, id, err)
		}
		if other, ok := taken[hostport.Canonical(addr)]; ok {
			return invalid("Members", "%d and %d have the same address %q", min(id, other), max(id, other), addr)
		}
		taken[hostport.Canonical(addr)] = id
	}
	if c.Listen == "" {
		return nil
	}
	host, err := hostport.Split(c.Listen)
	if err == nil && host != "" {
		err = hostport.CheckHost(host)
	}
	if err != nil {
		return invalid("Listen", "%q: %v", c.Listen, err)
	}
	if c.InsecureLoopback && !hostport.IsLoopback(host) {
		return invalid("Listen", "%q is not a loopback address, and InsecureLoopback is set; use 127.0.0.1, or set Secret", c.Listen)
	}
	return nil
}

// checkTLS makes sure that no Raft port is open to others, and that the credentials can work. Without mutual TLS any program that reaches
// the port can stop the process, and read and write the log.
func (c Config) checkTLS() error {
	type setting struct{ field, value string }
	secrets := []setting{{"Secret", c.Secret}, {"PreviousSecret", c.PreviousSecret}}
	files := []setting{{"CAFile", c.CAFile}, {"CertFile", c.CertFile}, {"KeyFile", c.KeyFile}}
	if c.InsecureLoopback {
		for _, s := range slices.Concat(secrets, files) {
			if s.value != "" {
				return invalid(s.field, "must be empty if InsecureLoopback is set")
			}
		}
		for id, addr := range c.Members {
			if !hostport.IsLoopback(hostport.Host(addr)) {
				return invalid("InsecureLoopback", "member %d has %q, which is not a loopback address", id, addr)
			}
		}
		return nil
	}
	for _, s := range secrets {
		if err := credential.CheckClusterSecret(s.value); err != nil && s.value != "" {
			return invalid(s.field, "%v", err)
		}
	}
	if err := c.checkMistakes(); err != nil {
		return err
	}
	switch noFiles := c.CAFile+c.CertFile+c.KeyFile == ""; {
	case c.Secret == "" && c.PreviousSecret != "":
		return invalid("Secret", "is empty, but PreviousSecret is set")
	case noFiles && c.Secret == "":
		return invalid("CAFile", "is empty, and so is Secret; nodes use mutual TLS, so set Secret, or CAFile, CertFile and KeyFile")
	case noFiles:
		return nil
	}
	for _, f := range files {
		if f.value == "" {
			return invalid(f.field, "is empty; set all of CAFile, CertFile and KeyFile, or none of them and Secret")
		}
		if _, err := os.Stat(f.value); err != nil {
			return invalid(f.field, "%v", err)
		}
	}
	hasPeers := len(c.Members) > 1 || c.joins() // a single node shows its certificate to nobody
	return c.tls().Check(c.Dir, c.Members[c.NodeID], hasPeers)
}

// checkMistakes refuses a secret that is probably not the intended one, unless the node has run before. A previous secret is never
// refused, since a rotation is the way out.
func (c Config) checkMistakes() error {
	mistake := credential.Mistake(c.Secret)
	if mistake != nil && !datadir.IsNodeDir(c.Dir) && !datadir.Exists(c.Dir, datadir.RejoinFolder) {
		return invalid("Secret", "%s", credential.Refusal(mistake))
	}
	weakness := credential.ClusterWeakness(c.Secret)
	if weakness != nil && !datadir.IsNodeDir(c.Dir) && c.isAlone() {
		return invalid("Secret", "%v", weakness)
	}
	credential.Warn(c.Logger, "Config.Secret", cmp.Or(mistake, weakness))
	previous := cmp.Or(credential.Mistake(c.PreviousSecret), credential.ClusterWeakness(c.PreviousSecret))
	credential.Warn(c.Logger, "Config.PreviousSecret", previous)
	return nil
}

// isAlone reports whether the Config names no other node, so that an empty directory can only become a new cluster.
func (c Config) isAlone() bool {
	other := func(address string) bool { return address != c.Listen && address != c.Advertise }
	return len(c.Members) <= 1 && !slices.ContainsFunc(c.Join, other)
}

// whyNotForm returns why the node may join a cluster but not form one, or "".
func (c Config) whyNotForm() string {
	if weakness := credential.ClusterWeakness(c.Secret); weakness != nil {
		return fmt.Sprintf("it forms no new cluster, because Config.Secret %v. It still joins a cluster that has this secret", weakness)
	}
	return ""
}
