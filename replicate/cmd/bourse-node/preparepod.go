package main

import (
	"errors"
	"flag"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/boursemq/bourse/internal/cli"
	"github.com/boursemq/bourse/replicate/internal/kube"
)

const preparePodHelp = `  -zone NAME  write this to DIR/zone, for -zone-file; if NAME is empty, -node is needed
  -node NAME  the pod's Node, whose zone is used if -zone is empty; a Node without a zone counts as a zone of its own
  -copy       copy this program to DIR/bourse-node, for the preStop hook in the image of an application
`

// maxZoneBytes is the limit of Config.Zone.
const maxZoneBytes = 64

func preparePod(c cli.Call) error {
	zone, node := c.Flags().String("zone", "", ""), c.Flags().String("node", "", "")
	withProgram := c.Flags().Bool("copy", false, "")
	args, err := c.Parse(1, 1)
	if err != nil {
		return err
	}
	if *withProgram {
		if err := copyProgram(filepath.Join(args[0], "bourse-node")); err != nil {
			return err
		}
	}
	wantsZone := false
	c.Flags().Visit(func(f *flag.Flag) { wantsZone = wantsZone || f.Name == "zone" || f.Name == "node" })
	if !wantsZone {
		return c.Print("this node has no zone")
	}
	if *zone == "" {
		*zone, err = zoneOfNode(c, *node)
		if err != nil {
			return fmt.Errorf("the pod has no label %s: %w; see zones.source in the values of the chart", kube.ZoneLabel, err)
		}
	}
	if err := replaceFile(filepath.Join(args[0], "zone"), strings.NewReader(*zone+"\n"), 0o644); err != nil {
		return err
	}
	return c.Print("the zone of this node is " + *zone)
}

// zoneOfNode falls back to the name of the machine, since pods that share a machine fail together.
func zoneOfNode(c cli.Call, node string) (string, error) {
	if node == "" {
		return "", errors.New("its Node is not to be asked")
	}
	api, err := kube.InPod(kube.AccountDir)
	if err != nil {
		return "", err
	}
	zone, err := api.Zone(c.Context(), node)
	if err != nil || zone != "" {
		return zone, err
	}
	c.Note("warning: the Node %s has no label %s, so it counts as a zone of its own", node, kube.ZoneLabel)
	if len(node) > maxZoneBytes {
		return fmt.Sprintf("%.*s-%08x", maxZoneBytes-9, node, crc32.ChecksumIEEE([]byte(node))), nil
	}
	return node, nil
}

func copyProgram(to string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	program, err := os.Open(self)
	if err != nil {
		return err
	}
	defer func() { _ = program.Close() }() // it is only read
	return replaceFile(to, program, 0o755)
}

// replaceFile does not fsync, since an init container runs again after a reboot.
func replaceFile(name string, content io.Reader, mode os.FileMode) error {
	f, err := os.OpenFile(name+".tmp", os.O_CREATE|os.O_TRUNC|os.O_WRONLY, mode)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, content)
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), name)
}
