// Crossvet runs the analyzers of go vet on packages and their tests, for the platform that GOOS and GOARCH name.
//
// go vet compiles all dependencies first, the standard library included. For a platform on which nothing is run, that is most of its time.
// Crossvet type-checks them from source instead. It is a module of its own, so that the root module does not require golang.org/x/tools.
package main

import (
	"golang.org/x/tools/go/analysis/multichecker"
	"golang.org/x/tools/go/analysis/suite/vet"
)

func main() { multichecker.Main(vet.Suite...) }
