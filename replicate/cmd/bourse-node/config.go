package main

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/cli"
	"github.com/boursemq/bourse/replicate"
	"github.com/boursemq/bourse/replicate/internal/seam"
)

// clusterFlags are the options of clusterConfig, apart from the secrets.
var clusterFlags = []cli.Flag{
	{Name: "join", Arg: "ADDRESSES", Default: "", Usage: "HOST:PORT[,HOST:PORT] of the nodes; a DNS name may stand for several"},
	{Name: "expect", Arg: "N", Default: 0, Usage: "how many nodes form the cluster, and vote; further nodes become spares"},
	{Name: "raft-listen", Arg: "HOST:PORT", Default: ":7000", Usage: "for the other nodes; always TLS"},
	{Name: "advertise", Arg: "HOST:PORT", Default: "",
		Usage: "where the other nodes reach this one, if it cannot find that out, as behind NAT"},
	{Name: "name", Arg: "NAME", Default: "",
		Usage: "unique; an empty node replaces the member of its name; default: the host name, which is only shown"},
	{Name: "cluster", Arg: "NAME", Default: "", Usage: "nodes with different names refuse each other; default bourse"},
	{Name: "replace-after", Arg: "TIME", Default: time.Duration(0),
		Usage: "how long a member may be down before a spare takes its place; see Config.ReplaceAfter"},
	{Name: "replicas", Arg: "N", Default: 0,
		Usage: "how many nodes of a new cluster store each queue: 1, 3, 5, or -1 for all; see Config.Replicas"},
	{Name: "zone", Arg: "NAME", Default: "", Usage: "the failure domain of this node; the replicas of a queue go to different ones"},
	{Name: "zone-file", Arg: "FILE", Default: "", Usage: "a file with that name, in place of -zone"},
	{Name: "restore-id", Arg: "ID", Default: "",
		Usage: "new for each restore, and the same on all nodes; other data is set aside; see Config.RestoreID"},
	{Name: "groups", Arg: "N", Default: 0, Usage: "how many Raft groups the queues are spread over; see Config.Groups"},
	{Name: "min-free-disk", Arg: "BYTES", Default: "", Usage: "the disk space below which publishes fail; default 64MiB, at least 16MiB"},
	{Name: "no-rejoin", Default: false, Usage: "keep a removed node out, and never discard old or corrupt data; see Config.NoRejoin"},
	{Name: "keep-damaged", Default: false,
		Usage: "run with corrupt message bodies, if too few nodes are intact for a rejoin; see Config.KeepDamaged"},
	{Name: "rtt", Arg: "TIME", Default: time.Duration(0),
		Usage: "Raft's time unit: an election starts after 10 to 20 without a heartbeat; default 50ms"},
	{Name: "raft-ca", Arg: "FILE", Default: "", Usage: "the PEM CAs of the nodes; with a secret too, a node accepts either"},
	{Name: "raft-cert", Arg: "FILE", Default: "", Usage: "the PEM certificate of this node"},
	{Name: "raft-key", Arg: "FILE", Default: "", Usage: "the PEM key for -raft-cert"},
	{Name: "raft-cert-name", Arg: "NAME", Default: "", Usage: "the name that the certificates of all nodes have"},
}

// optionOf has the option for each field of replicate.Config.
var optionOf = map[string]string{
	"Dir": "-dir", "Join": "-join", "Expect": "-expect", "Listen": "-raft-listen", "Advertise": "-advertise", "Cluster": "-cluster",
	"ReplaceAfter": "-replace-after", "RTT": "-rtt", "CAFile": "-raft-ca", "CertFile": "-raft-cert", "KeyFile": "-raft-key",
	"CertName": "-raft-cert-name", "Secret": "the secret", "PreviousSecret": "the previous secret",
	"Replicas": "-replicas", "Zone": "-zone", "Name": "-name", "RestoreID": "-restore-id",
	"Groups": "-groups", "MinFreeDisk": "-min-free-disk", "NoRejoin": "-no-rejoin", "KeepDamaged": "-keep-damaged",
	"HoldFeatures": "-hold-features", "FastTransient": "-fast-transient",
}

// clusterConfig reads clusterFlags and the secrets from a parsed command line.
func clusterConfig(c cli.Call, dir string) (cfg replicate.Config, err error) {
	join := cli.Option[string](c, "join")
	cfg.Expect = cli.Option[int](c, "expect")
	cfg.Listen = cli.Option[string](c, "raft-listen")
	cfg.Advertise = cli.Option[string](c, "advertise")
	cfg.Name = cli.Option[string](c, "name")
	cfg.Cluster = cli.Option[string](c, "cluster")
	cfg.ReplaceAfter = cli.Option[time.Duration](c, "replace-after")
	cfg.Replicas = cli.Option[int](c, "replicas")
	cfg.Zone = cli.Option[string](c, "zone")
	zoneFile := cli.Option[string](c, "zone-file")
	cfg.RestoreID = cli.Option[string](c, "restore-id")
	cfg.Groups = cli.Option[int](c, "groups")
	cfg.NoRejoin = cli.Option[bool](c, "no-rejoin")
	cfg.KeepDamaged = cli.Option[bool](c, "keep-damaged")
	cfg.RTT = cli.Option[time.Duration](c, "rtt")
	cfg.CAFile = cli.Option[string](c, "raft-ca")
	cfg.CertFile = cli.Option[string](c, "raft-cert")
	cfg.KeyFile = cli.Option[string](c, "raft-key")
	cfg.CertName = cli.Option[string](c, "raft-cert-name")
	cfg.Dir = dir
	seam.Of(&cfg).Spread = true
	cfg.Join = strings.Fields(strings.ReplaceAll(join, ",", " "))
	cfg.Secret, cfg.PreviousSecret, err = c.Secrets()
	if err == nil {
		cfg.MinFreeDisk, err = c.Bytes("min-free-disk")
	}
	if err == nil && zoneFile != "" {
		cfg.Zone, err = readZone(zoneFile)
	}
	switch {
	case err != nil:
	case dir == "":
		err = errors.New("name the data directory of the node with -dir")
	case len(cfg.Join) == 0:
		err = errors.New("name the nodes with -join, as in -join a:7000,b:7000,c:7000 -expect 3")
	case cfg.Secret == "" && cfg.CAFile == "" && cfg.CertFile == "" && cfg.KeyFile == "":
		err = errors.New("the nodes need a secret in BOURSE_SECRET or -secret-file, which bourse secret makes; " +
			"or -raft-ca, -raft-cert and -raft-key")
	}
	return cfg, err
}

func readZone(file string) (string, error) {
	content, err := os.ReadFile(file)
	if err != nil {
		return "", fmt.Errorf("-zone-file: %w", err)
	}
	zone := strings.TrimSpace(string(content))
	if zone == "" {
		return "", errors.New("the file of -zone-file is empty")
	}
	return zone, nil
}

// withOption names the option behind a field of replicate.Config that is refused.
func withOption(err error) error {
	if invalid, ok := errors.AsType[*bourse.InvalidError](err); ok {
		if option := optionOf[strings.TrimPrefix(invalid.Field, "Config.")]; option != "" {
			return fmt.Errorf("%s: %s", option, invalid.Reason)
		}
	}
	return err
}
