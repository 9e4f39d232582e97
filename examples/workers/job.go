package main

import (
	"time"

	"github.com/boursemq/bourse"
)

// The web process and the workers share these declarations, so the compiler checks that they agree.
var (
	mailQueue = bourse.Queue{Name: "mail", Retry: bourse.DefaultBackoff, Status: bourse.StatusMemory{Window: time.Hour}}
	welcome   = bourse.Kind[signup]{Name: "welcome", Queue: mailQueue.Name}
	mailing   = bourse.Kind[newsletter]{Name: "newsletter", Queue: mailQueue.Name}
)

type signup struct {
	Email string `json:"email"`
}

// newsletter is a job that takes longer than a deploy.
type newsletter struct {
	Takes time.Duration `json:"takes"`
}
