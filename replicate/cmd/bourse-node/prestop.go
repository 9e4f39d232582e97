package main

import (
	"fmt"
	"os"
	"time"

	"github.com/boursemq/bourse/internal/cli"
	"github.com/boursemq/bourse/replicate/internal/kube"
)

var prestopCommand = cli.Command{
	Name: "prestop",
	Args: "[options]",
	Does: "waits until this machine's node may stop, or lets it leave if its pod is scaled away",
	Flags: []cli.Flag{
		{Name: "at", Arg: "URL", Default: "http://127.0.0.1:8080/admin", Usage: "the HTTP API of this machine's node"},
		{Name: "wait", Arg: "TIME", Default: 2 * time.Minute, Usage: "give up after this long"},
		{Name: "statefulset", Arg: "NAME", Default: "",
			Usage: "ask Kubernetes why the pod BOURSE_NAME of this StatefulSet is being stopped"},
	},
	More: `It waits until the other nodes can do without this one, as cluster reserve-stop does. It logs in with BOURSE_LOGIN or
BOURSE_LOGIN_FILE, and fails at once if the node does not answer. With -statefulset, the number of replicas decides:

  the pod is beyond it   the node lowers the number of voters as needed, but not below 3, and leaves the cluster
  0, or it is deleted    the node stops at once, and stays a member
  otherwise, or unknown  the node waits as above
`,
	Run: prestop,
}

func prestop(c cli.Call) error {
	if _, err := c.Parse(0, 0); err != nil {
		return err
	}
	at := cli.Option[string](c, "at")
	wait := cli.Option[time.Duration](c, "wait")
	statefulSet := cli.Option[string](c, "statefulset")
	if wait < 0 {
		return fmt.Errorf("-wait is %v, want a time such as 2m", wait)
	}
	deadline := time.Now().Add(wait)
	reason, replicas, err := whyStopping(c, statefulSet)
	if err != nil {
		c.Note("warning: this stop is taken for a restart: %v", err)
	}
	switch reason {
	case kube.StopAll:
		return c.Print("all pods are being stopped, so this one does not wait")
	case kube.ScaleDown:
		return c.LeaveCluster(at, mostVoters(replicas), deadline)
	case kube.Restart:
	}
	return c.ReserveStop(at, deadline)
}

func whyStopping(c cli.Call, statefulSet string) (_ kube.StopReason, replicas int, _ error) {
	if statefulSet == "" {
		return kube.Restart, 0, nil
	}
	api, err := kube.InPod(kube.AccountDir)
	if err != nil {
		return kube.Restart, 0, err
	}
	return api.WhyStopping(c.Context(), statefulSet, os.Getenv("BOURSE_NAME"))
}

// mostVoters returns the highest number of voters that a cluster should want with so many nodes. It is never 1, because nothing would raise
// it after the next scale-up, and the cluster would look healthy while it depends on one node. Removals do not need it to be lower.
func mostVoters(nodes int) int { return max(3, (nodes-1)|1) }
