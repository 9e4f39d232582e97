package cluster

import (
	"bytes"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/problems"
	"github.com/boursemq/bourse/replicate/internal/test/testkit"
)

// Goal: Join works together with Import, Restore, Recover and PEM files, and refuses settings that cannot work. Method: see join_test.go.

// grow starts the node of a directory that was filled, and empty nodes at the other Join addresses.
func (c *cluster) grow(filled replicate.Config) []*instance {
	c.tb.Helper()
	all := []*instance{c.run(filled)}
	for _, address := range c.base.Join[1:] {
		all = append(all, c.run(c.config(address)))
	}
	c.await(c.base.Expect, all...)
	return all
}

func TestImportedNodeIsJoinedAndLeaves(t *testing.T) { simulate(t, testImportedNodeIsJoinedAndLeaves) }

func testImportedNodeIsJoinedAndLeaves(t *testing.T) {
	c, ctx, dir := newJoinCluster(t, 3, 3), ctxOf(t), filepath.Join(dataDir(t), "single")
	single := &instance{broker: openSingle(t, dir, nil)}
	c.put(single, "first", 10)
	c.put(single, "second", 10)
	c.ok(single.broker.Close())
	cfg := c.config(c.base.Join[0])
	c.ok(replicate.Import(ctx, cfg, dir))
	all := c.grow(cfg)
	c.ok(all[0].node.Leave(ctx))
	c.await(2, all[1:]...)
	c.take(all[1], "first", 10)
	c.take(all[2], "second", 10)
}

func TestBackupThroughASpareRestoresIntoAJoinCluster(t *testing.T) {
	simulate(t, testBackupThroughASpareRestoresIntoAJoinCluster)
}

func testBackupThroughASpareRestoresIntoAJoinCluster(t *testing.T) {
	old, ctx := newJoinCluster(t, 1, 1), ctxOf(t)
	voter := old.form()[0]
	old.put(voter, "before", 10)
	spare := old.add(voter)
	old.await(1, voter, spare)
	old.put(voter, "after", 10)
	var archive bytes.Buffer
	old.ok(spare.broker.Backup(ctx, &archive))
	spare.stop()
	voter.stop()

	c := newJoinCluster(t, 3, 3)
	cfg := c.config(c.base.Join[0])
	c.ok(replicate.Restore(ctx, cfg, &archive))
	all := c.grow(cfg)
	c.take(all[1], "before", 10)
	c.take(all[2], "after", 10)
}

// The survivor is no founder of the cluster, and the founder has left.
func TestRecoverAfterTheVotersHaveChanged(t *testing.T) {
	simulate(t, testRecoverAfterTheVotersHaveChanged)
}

func testRecoverAfterTheVotersHaveChanged(t *testing.T) {
	old, ctx := newJoinCluster(t, 1, 1), ctxOf(t)
	one := old.form()[0]
	old.put(one, "before", 10)
	two, three := old.add(one), old.add(one)
	old.ok(one.node.SetVoters(ctx, 3))
	old.await(3, one, two, three)
	old.ok(one.node.Leave(ctx))
	old.await(2, two, three)
	old.put(three, "after", 10) // of two voters each has every confirmed message
	together(2, func(i int) { []*instance{two, three}[i].stop() })

	c := newJoinCluster(t, 3, 3)
	cfg := c.config(c.base.Join[0])
	report, err := replicate.Recover(ctx, cfg, []string{three.cfg.Dir}, func(replicate.Recovery) bool { return true })
	c.ok(err)
	if report.Corrupt() {
		t.Fatalf("the survivor counts as corrupt: %+v", report)
	}
	all := c.grow(cfg)
	c.take(all[1], "before", 10)
	c.take(all[2], "after", 10)
}

// withNames returns cfg with PEM files whose certificate has these DNS names, and no IP address.
func withNames(c *cluster, authority *testkit.CA, cfg replicate.Config, names ...string) replicate.Config {
	c.tb.Helper()
	cfg.CAFile, cfg.CertFile, cfg.KeyFile = authority.Issue(c.tb)
	text, err := os.ReadFile(cfg.CertFile)
	c.ok(err)
	block, _ := pem.Decode(text)
	cert, err := x509.ParseCertificate(block.Bytes)
	c.ok(err)
	cert.DNSNames = names
	cert.IPAddresses = nil
	block.Bytes, err = x509.CreateCertificate(rand.Reader, cert, authority.Cert, cert.PublicKey, authority.Key)
	c.ok(err)
	c.ok(os.WriteFile(cfg.CertFile, pem.EncodeToMemory(block), 0o600))
	return cfg
}

func TestJoiningNeedsCertName(t *testing.T) { simulate(t, testJoiningNeedsCertName) }

func testJoiningNeedsCertName(t *testing.T) {
	const nodes, web = "nodes.test", "web.test"
	c, authority := newJoinCluster(t, 1, 1), testkit.NewCA(t)
	c.base.InsecureLoopback = false
	c.base.CertName = nodes
	first := c.run(withNames(c, authority, c.config(c.base.Join[0]), nodes, web))
	c.put(first, "jobs", 10)

	cfg := withNames(c, authority, c.config(""), web)
	_, err := c.try(cfg)
	if bad, ok := errors.AsType[*bourse.InvalidError](err); !ok || bad.Field != "Config.CertFile" {
		t.Fatalf("the start with a certificate that lacks CertName: %v", err)
	}
	cfg.CertName = web // it accepts the member's certificate, so it is the member that has to refuse
	stranger := c.run(cfg)
	awaitProblem(t, stranger.node, problems.Joining, "certificate")

	second := c.run(withNames(c, authority, c.config(""), nodes))
	c.await(1, first, second)
	c.take(second, "jobs", 10)
	if table := partsOf(stranger.node).cluster.Table(); table != nil {
		t.Errorf("a node without CertName in its certificate knows the members: %+v", table)
	}
}
