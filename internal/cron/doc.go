// Package cron computes when a schedule runs: cron expressions, time zones and catch-up.
package cron
