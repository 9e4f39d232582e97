package kube

import (
	"context"
	"net/url"
)

// ZoneLabel is the label with the zone of a Node. Recent releases of Kubernetes copy it to the Node's pods.
const ZoneLabel = "topology.kubernetes.io/zone"

// Zone returns the zone of a Node, or "" if it has none.
func (c *Client) Zone(ctx context.Context, node string) (string, error) {
	var object struct {
		Metadata struct{ Labels map[string]string }
	}
	err := c.get(ctx, "/api/v1/nodes/"+url.PathEscape(node), &object)
	return object.Metadata.Labels[ZoneLabel], err
}
