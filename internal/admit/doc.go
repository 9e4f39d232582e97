// Package admit limits the unconfirmed publishes and the memory of a broker.
package admit
