// Package testkit has the helpers that the tests of several packages of this module share: checks, waiting, a network in virtual time,
// certificates, and proposals that note their outcome.
package testkit
