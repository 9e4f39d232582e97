package embedded

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/boursemq/bourse/engine"
	"github.com/boursemq/bourse/internal/direct"
	"github.com/boursemq/bourse/internal/errtext"
	"github.com/boursemq/bourse/internal/logapi"
)

// The ID of a plan lists its groups, each as its number, "-" and the ID that the engine has given it.
const planSeparator = "."

func (b *Broker) PlanRevival(ctx context.Context, queue string) (plan engine.RevivalPlan, _ error) {
	e, groups, err := b.revivable(ctx, queue)
	if err != nil {
		return plan, err
	}
	var ids []string
	var refusals []*engine.InvalidError
	for _, group := range groups {
		part, err := e.PlanRevival(ctx, group)
		refusal, refused := errors.AsType[*engine.InvalidError](err)
		switch _, stopped := e.Hosts(group); {
		case refused && (stopped || len(groups) == 1):
			refusals = append(refusals, refusal)
		case refused: // these shards work
		case err != nil:
			return engine.RevivalPlan{}, err
		default:
			part.Queues = b.declaredIn(group, part.Queues)
			plan.Groups = append(plan.Groups, part)
			ids = append(ids, fmt.Sprint(group, "-", part.ID))
		}
	}
	switch {
	case len(plan.Groups) > 0:
	case len(refusals) > 0:
		return plan, refusals[0]
	default:
		return plan, engine.Invalid("queue", "is not stopped: each of its shards has a majority, so nothing needs a revival")
	}
	plan.ID = strings.Join(ids, planSeparator)
	plan.Report = revivalReport(plan.Groups, refusals, b.clusterReport())
	return plan, nil
}

func (b *Broker) Revive(ctx context.Context, queue, planID string) error {
	e, groups, err := b.revivable(ctx, queue)
	if err != nil {
		return err
	}
	plans := map[uint64]string{}
	for part := range strings.SplitSeq(planID, planSeparator) {
		number, id, _ := strings.Cut(part, "-")
		group, err := strconv.ParseUint(number, 10, 64)
		if err != nil || id == "" || !slices.Contains(groups, group) {
			return engine.Invalid("plan", "%.80q is not the ID of a plan for this queue; ask for a plan first", planID)
		}
		plans[group] = id
	}
	return e.Revive(ctx, plans)
}

// revivable returns the engine and the Raft groups of a queue, in ascending order, if the cluster can revive queues.
func (b *Broker) revivable(ctx context.Context, queue string) (_ direct.ClusterNode, groups []uint64, _ error) {
	e := b.Replicas.Node
	if e == nil {
		return nil, nil, engine.Invalid("Options.Engine", "is not a cluster that places replicas, so no single queue can lose its majority")
	}
	if err := b.CheckOpen(); err != nil {
		return nil, nil, err
	}
	if usual, _ := e.Replicas(); usual == 0 {
		return nil, nil, engine.Invalid("Options.Engine", "stores every queue on every member, so no single queue can lose its majority; "+
			"if the whole cluster has, use replicate.Recover or bourse-node recover")
	}
	if err := b.Replicas.AwaitCurrent(ctx); err != nil {
		return nil, nil, err
	}
	for _, def := range b.Routes.Load().QueuesOf(queue) {
		if r := b.Replicas.Of(def.ID); r != nil {
			groups = append(groups, r.Log.Number())
		}
	}
	if groups == nil {
		return nil, nil, errtext.Errorf("%w: there is no such queue", engine.ErrNotFound)
	}
	slices.Sort(groups)
	return e, slices.Compact(groups), nil
}

// declaredIn returns the queues that a group has by the topology, sorted by name, with their messages in the surviving replica. That
// replica may lack the newest queues, and may have some that were deleted since.
func (b *Broker) declaredIn(group uint64, surviving []engine.RevivedQueue) (all []engine.RevivedQueue) {
	byName := make(map[string]engine.RevivedQueue, len(surviving))
	for _, q := range surviving {
		byName[q.Name] = q
	}
	for def := range b.Routes.Load().Queues {
		if r := b.Replicas.Of(def.ID); r != nil && r.Log.Number() == group {
			q := byName[def.Name]
			q.Name = def.Name
			all = append(all, q)
		}
	}
	slices.SortFunc(all, func(x, y engine.RevivedQueue) int { return cmp.Compare(x.Name, y.Name) })
	return all
}

func (b *Broker) clusterReport() logapi.Report {
	if b.Replicas.Node != nil {
		return b.Replicas.Node.Report()
	}
	return logapi.Report{}
}
