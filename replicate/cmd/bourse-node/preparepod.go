package main

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/boursemq/bourse/internal/cli"
	"github.com/boursemq/bourse/replicate/internal/kube"
)

// maxZoneBytes is the limit of Config.Zone.
const maxZoneBytes = 64

var preparePodCommand = cli.Command{
	Name: "prepare-pod",
	Args: "[options] DIR",
	Does: "writes the zone of a pod into DIR, as the init container of the Helm chart",
	Flags: []cli.Flag{
		{Name: "zone", Arg: "NAME", Default: "", Usage: "write this to DIR/zone, for -zone-file; if NAME is empty, -node is needed"},
		{Name: "node", Arg: "NAME", Default: "",
			Usage: "the pod's Node, whose zone is used if -zone is empty; a Node without a zone counts as a zone of its own"},
		{Name: "copy", Default: false, Usage: "copy this program to DIR/bourse-node, for the preStop hook in the image of an application"},
	},
	Run: preparePod,
}

func preparePod(c cli.Call) error {
	args, err := c.Parse(1, 1)
	if err != nil {
		return err
	}
	zone := cli.Option[string](c, "zone")
	node := cli.Option[string](c, "node")
	withProgram := cli.Option[bool](c, "copy")
	if withProgram {
		if err := copyProgram(filepath.Join(args[0], "bourse-node")); err != nil {
			return err
		}
	}
	if !c.Given("zone") && !c.Given("node") {
		return c.Print("this node has no zone")
	}
	if zone == "" {
		zone, err = zoneOfNode(c, node)
		if err != nil {
			return fmt.Errorf("the pod has no label %s: %w; see zones.source in the values of the chart", kube.ZoneLabel, err)
		}
	}
	if err := replaceFile(filepath.Join(args[0], "zone"), strings.NewReader(zone+"\n"), 0o644); err != nil {
		return err
	}
	return c.Print("the zone of this node is " + zone)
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
