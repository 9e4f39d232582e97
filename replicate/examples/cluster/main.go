// Cluster shows the life of an application: one process, three nodes, five, a node killed for good, and three again. All the while every
// instance publishes jobs and works on them. At the end the example verifies that no confirmed job was lost.
//
//	cd replicate && go run ./examples/cluster
//
// instance.go is the application, and life below is its story. director.go runs the instances as processes on this computer.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"log/slog"
)

func main() {
	log.SetFlags(0)
	slog.SetLogLoggerLevel(slog.LevelWarn) // each of five instances would log each change of the members
	volume := flag.String("volume", "", "for an instance: where it keeps its data")
	listen := flag.String("listen", "", "for an instance: its address; the arguments are the addresses to join")
	flag.Parse()
	var err error
	if *volume != "" {
		err = instance(context.Background(), *volume, *listen, flag.Args())
	} else {
		err = direct(life)
	}
	if err != nil {
		log.Fatal(err)
	}
}

// life gives all orders to instance 1, which stays. After an error the director skips the remaining steps.
func life(d *director) {
	d.start(0, nil)
	d.settle("One process", "0 of 0")

	d.stop(0) // its next start imports the waiting jobs
	join := d.addresses[:3]
	for i := range 3 {
		d.start(i, join)
	}
	d.settle("Three nodes", "3 of 3")

	d.order(1, "voters", 5)
	d.start(3, join)
	d.start(4, join)
	d.settle("Five nodes", "5 of 5")

	d.kill(0)
	d.settle("The first node is killed for good", "4 of 5")

	d.order(1, "voters", 3)
	d.remove(1, 0)
	d.settle("It is removed, and a voter has become a spare", "3 of 4")
	d.remove(1, 4) // a running node shuts down by itself
	d.settle("Three nodes again", "3 of 3")

	for i := 1; i <= 3; i++ {
		d.order(i, "quiet", 0)
	}
	d.until("all confirmed jobs are done", func() bool { return d.quiet == 3 && d.waiting() == 0 })
	if d.err == nil {
		fmt.Printf("No job was lost: all %d confirmed jobs are done. %d ran more than once.\n", len(d.confirmed), d.repeats)
	}
}
