package kube

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"
)

// StopReason says why a pod is being stopped.
type StopReason int

// The reasons for a stop.
const (
	Restart   StopReason = iota // a pod of the same name will follow
	ScaleDown                   // the pod goes for good, and others remain
	StopAll                     // all pods stop
)

// restoringAnnotation marks a StatefulSet of the Helm chart that runs only one pod, in order to restore its volume.
const restoringAnnotation = "bourse/restoring"

// WhyStopping returns why a pod of a StatefulSet is being stopped, and how many pods the StatefulSet is to have. With an error, the reason
// is Restart.
func (c *Client) WhyStopping(ctx context.Context, statefulSet, pod string) (_ StopReason, replicas int, _ error) {
	suffix, ours := strings.CutPrefix(pod, statefulSet+"-")
	ordinal, err := strconv.Atoi(suffix)
	if !ours || err != nil {
		return Restart, 0, fmt.Errorf("%q is not the name of a pod of the StatefulSet %q", pod, statefulSet)
	}
	var set struct {
		Metadata struct {
			DeletionTimestamp string
			Annotations       map[string]string
		}
		Spec struct {
			Replicas *int
			Ordinals struct{ Start int }
		}
	}
	err = c.get(ctx, "/apis/apps/v1/namespaces/"+url.PathEscape(c.namespace)+"/statefulsets/"+url.PathEscape(statefulSet), &set)
	switch {
	case errors.Is(err, errNotFound):
		return StopAll, 0, nil
	case err != nil:
		return Restart, 0, err
	case set.Spec.Replicas == nil:
		return Restart, 0, fmt.Errorf("the StatefulSet %q has no spec.replicas", statefulSet)
	}
	first, replicas := set.Spec.Ordinals.Start, *set.Spec.Replicas
	switch {
	case replicas == 0, set.Metadata.DeletionTimestamp != "", set.Metadata.Annotations[restoringAnnotation] != "":
		return StopAll, 0, nil
	case ordinal < first || ordinal >= first+replicas:
		return ScaleDown, replicas, nil
	}
	return Restart, replicas, nil
}
