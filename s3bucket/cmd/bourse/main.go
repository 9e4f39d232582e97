// Command bourse is the program of the releases. It is github.com/boursemq/bourse/cmd/bourse, which lists the commands, and also takes
// s3:// URLs:
//
//	bourse serve -dir DIR -offsite URL    uploads the log continuously
//	bourse restore [-time T] URL DIR      creates DIR from the bucket
//	bourse check URL                      restores to a temporary directory, and verifies every message
//
// docs/topics/bucket.md has the details.
package main

import (
	"github.com/boursemq/bourse/internal/cli"
	"github.com/boursemq/bourse/s3bucket"
)

func main() {
	program := cli.Bourse()
	program.OpenBucket = s3bucket.Open
	program.Main()
}
