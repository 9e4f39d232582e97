package main

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/internal/cli"
	"github.com/boursemq/bourse/replicate"
)

const clusterHelp = `  -join ADDRESSES              HOST:PORT[,HOST:PORT] of the nodes; a DNS name may stand for several
  -expect N                    how many nodes form the cluster, and vote; further nodes become spares
  -raft-listen HOST:PORT       for the other nodes; always TLS; default :7000
  -advertise HOST:PORT         where the other nodes reach this one, if it cannot find that out, as behind NAT
  -name NAME                   unique; an empty node replaces the member of its name; default: the host name, which is only shown
  -cluster NAME                nodes with different names refuse each other; default bourse
  -replace-after TIME          how long a member may be down before a spare takes its place; see Config.ReplaceAfter
  -replicas N                  how many nodes of a new cluster store each queue: 1, 3, 5, or -1 for all; see Config.Replicas
  -zone NAME                   the failure domain of this node; the replicas of a queue go to different ones
  -zone-file FILE              a file with that name, in place of -zone
  -restore-id ID               new for each restore, and the same on all nodes; other data is set aside; see Config.RestoreID
  -rtt TIME                    the heartbeat interval; default 50ms
  -raft-ca FILE, -raft-cert FILE, -raft-key FILE  PEM files for the nodes; with a secret too, a node accepts either
  -raft-cert-name NAME         the name that the certificates of all nodes have
`

// optionOf has the option for each field of replicate.Config.
var optionOf = map[string]string{
	"Dir": "-dir", "Join": "-join", "Expect": "-expect", "Listen": "-raft-listen", "Advertise": "-advertise", "Cluster": "-cluster",
	"ReplaceAfter": "-replace-after", "RTT": "-rtt", "CAFile": "-raft-ca", "CertFile": "-raft-cert", "KeyFile": "-raft-key",
	"CertName": "-raft-cert-name", "Secret": "the secret", "PreviousSecret": "the previous secret",
	"Replicas": "-replicas", "Zone": "-zone", "Name": "-name", "RestoreID": "-restore-id",
}

// defineCluster defines the options of clusterHelp. Call the result once the command line is parsed.
func defineCluster(c cli.Call) func(dir string) (replicate.Config, error) {
	var cfg replicate.Config
	f := c.Flags()
	join := f.String("join", "", "")
	f.IntVar(&cfg.Expect, "expect", 0, "")
	f.StringVar(&cfg.Listen, "raft-listen", ":7000", "")
	f.StringVar(&cfg.Advertise, "advertise", "", "")
	f.StringVar(&cfg.Name, "name", "", "")
	f.StringVar(&cfg.Cluster, "cluster", "", "")
	f.DurationVar(&cfg.ReplaceAfter, "replace-after", 0, "")
	f.IntVar(&cfg.Replicas, "replicas", 0, "")
	f.StringVar(&cfg.Zone, "zone", "", "")
	zoneFile := f.String("zone-file", "", "")
	f.StringVar(&cfg.RestoreID, "restore-id", "", "")
	f.DurationVar(&cfg.RTT, "rtt", 0, "")
	f.StringVar(&cfg.CAFile, "raft-ca", "", "")
	f.StringVar(&cfg.CertFile, "raft-cert", "", "")
	f.StringVar(&cfg.KeyFile, "raft-key", "", "")
	f.StringVar(&cfg.CertName, "raft-cert-name", "", "")
	return func(dir string) (_ replicate.Config, err error) {
		cfg.Dir = dir
		cfg.Join = strings.Fields(strings.ReplaceAll(*join, ",", " "))
		cfg.Secret, cfg.PreviousSecret, err = c.Secrets()
		if err == nil && *zoneFile != "" {
			cfg.Zone, err = readZone(*zoneFile)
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
