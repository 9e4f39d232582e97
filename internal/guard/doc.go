// Package guard calls user code so that a panic in it becomes an error, and finds out where such code has panicked or is blocked.
package guard
