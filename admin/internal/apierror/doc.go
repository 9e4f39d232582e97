// Package apierror defines the errors of the HTTP API: their types, their HTTP statuses, and how an error of the broker becomes one.
package apierror
