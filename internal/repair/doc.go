// Package repair salvages a corrupt data directory.
package repair
