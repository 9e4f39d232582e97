// Flow imports a file in parts. One step splits the file and adds a step for each part. One part fails and is dead-lettered, so the flow
// waits. When the cause is fixed the part is replayed, and the last step sums up the results.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"sync/atomic"

	"github.com/boursemq/bourse"
	"github.com/boursemq/bourse/flow"
)

type part struct{ From, To int } // a range of rows

var (
	split  = bourse.Kind[string]{Name: "split", Queue: "imports"}
	load   = bourse.Kind[part]{Name: "load", Queue: "parts"}
	report = bourse.Kind[string]{Name: "report", Queue: "imports"}
)

type importer struct {
	b        *bourse.Broker
	migrated atomic.Bool // the database has the column that row 2,500 needs
}

// split fans out. The names of the new steps are the same in every attempt, so a retry adds nothing twice.
func (i *importer) split(ctx context.Context, file string, d *bourse.Delivery) error {
	const rows, each = 4200, 1000
	var steps []flow.Step
	for from := 0; from < rows; from += each {
		steps = append(steps, flow.NewStep(fmt.Sprint("rows-", from), load, part{from, min(from+each, rows)}))
	}
	fmt.Printf("%s: %d parts\n", file, len(steps))
	return flow.Add(ctx, i.b, d, steps...)
}

// load returns the number of rows that it has imported.
func (i *importer) load(_ context.Context, p part, _ *bourse.Delivery) (int, error) {
	if p.From <= 2500 && 2500 < p.To && !i.migrated.Load() {
		return 0, errors.New("row 2500: no column for the discount")
	}
	return p.To - p.From, nil
}

// report fans in. It waits for split, and so for all steps that split has added.
func (i *importer) report(ctx context.Context, file string, d *bourse.Delivery) error {
	parts, err := flow.Results[int](ctx, i.b, d)
	if err != nil {
		return err
	}
	rows := 0
	for _, n := range parts {
		rows += n
	}
	fmt.Printf("%s: imported %d rows in %d parts\n", file, rows, len(parts))
	return nil
}

func main() {
	ctx := context.Background()
	b, err := bourse.NewBroker(ctx, bourse.Options{InMemory: true}) // set Dir instead to make it durable
	check(err)
	check(b.Declare(ctx,
		bourse.Queue{Name: "imports"},
		bourse.Queue{Name: "parts", MaxRetries: 2, DeadLetter: bourse.DeadLetter{RoutingKey: "failed"}},
		bourse.Queue{Name: "failed"}))
	i := &importer{b: b}
	jobs := bourse.Mux(split.Handle(i.split), load.Handle(bourse.WithResult(i.load)), report.Handle(i.report))
	for _, queue := range []string{"imports", "parts"} {
		_, err = b.StartWork(ctx, queue, jobs, bourse.WorkOptions{Concurrency: 4})
		check(err)
	}

	id, err := flow.Start(ctx, b, flow.Flow{
		Name:   "import",
		Steps:  flow.Chain(flow.NewStep("split", split, "orders.csv"), flow.NewStep("report", report, "orders.csv")),
		OnDead: flow.WaitForReplay,
	})
	check(err)

	awaitDeadLetter(ctx, b)
	dead, err := flow.Steps(ctx, b, id, flow.StepOptions{State: flow.StepDead})
	check(err)
	for _, step := range dead.Steps {
		fmt.Printf("%s is dead: %s\n", step.Name, step.Note)
	}

	fmt.Println("migrating the database, and replaying")
	i.migrated.Store(true)
	_, err = b.Replay(ctx, "failed", bourse.ReplayOptions{})
	check(err)
	status, err := flow.Wait(ctx, b, id)
	check(err)
	fmt.Printf("the flow is %s: %d of %d steps\n", status.State, status.Counts.Done, status.Counts.Total)
	check(b.Shutdown(ctx))
}

// awaitDeadLetter stands in for the alert that tells an operator.
func awaitDeadLetter(ctx context.Context, b *bourse.Broker) {
	dead, err := b.Subscribe(ctx, "failed", bourse.SubscribeOptions{})
	check(err)
	_, err = dead.Next(ctx)
	check(err)
	check(dead.Close()) // the unacked dead letter returns to its queue
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
