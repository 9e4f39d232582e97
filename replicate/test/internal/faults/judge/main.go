// Judge judges a saved fault run again. Its argument is the directory that the run has named. It exits with 1 if the run has failed, and
// with 3 if it is inconclusive.
package main

import (
	"fmt"
	"log"
	"os"

	"github.com/boursemq/bourse/replicate/test/internal/faults/history"
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: judge DIRECTORY")
	}
	result, err := history.CheckSaved(os.DirFS(os.Args[1]))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%s%d findings; %d confirmed messages\n", result.Summary(), len(result.Findings), result.Confirmed)
	switch {
	case result.Has(history.Safety, history.Denied):
		os.Exit(1)
	case result.Has(history.Harness):
		os.Exit(3)
	}
}
