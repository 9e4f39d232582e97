package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"time"

	"github.com/boursemq/bourse"
)

// result is the body of a message in the queue results.
type result struct {
	Path      string `json:"path"`
	Functions int    `json:"functions"` // methods included
	Lines     int    `json:"lines"`
	Sum       string `json:"sha256"`
}

// parseFile returns the handler of the workers. The handler returns nil, which acks the job, only when the result is
// durable. If the program is killed in between, the job is redelivered and its result is published twice. The collector
// recognises the second result by its path.
func parseFile(b *bourse.Broker, root *os.Root) bourse.Handler {
	return bourse.Handle(bourse.JSON[job](), func(ctx context.Context, j job, d *bourse.Delivery) error {
		source, err := root.ReadFile(j.Path)
		if err != nil {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), j.Path, source, parser.SkipObjectResolution)
		if err != nil {
			return bourse.RetryAfter(err, 50*time.Millisecond<<d.Failures) // retried, and dead-lettered after Queue.MaxRetries
		}
		sum := sha256.Sum256(source)
		r := result{Path: j.Path, Lines: bytes.Count(source, []byte("\n")), Sum: hex.EncodeToString(sum[:])}
		for _, decl := range file.Decls {
			if _, ok := decl.(*ast.FuncDecl); ok {
				r.Functions++
			}
		}
		body, err := json.Marshal(r)
		if err != nil {
			return err
		}
		_, err = b.Enqueue(ctx, "results", bourse.Message{ID: d.ID, Body: body})
		return err
	})
}
