// Package backend is the interface between the API and the place where queues live.
package backend
