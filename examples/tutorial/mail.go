package main

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"time"
)

var errNoMailbox = errors.New("no such mailbox")

// sendMail pretends to send an email. Three domains simulate the ways in which that goes wrong.
func sendMail(ctx context.Context, to, subject string) error {
	switch _, domain, _ := strings.Cut(to, "@"); domain {
	case "down.example":
		return errors.New("connection refused")
	case "unknown.example":
		return errNoMailbox
	case "slow.example":
		slog.Info("waiting for the mail server", "to", to)
		select {
		case <-time.After(3 * time.Second):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	slog.Info("sent", "to", to, "subject", subject)
	return nil
}
