// Package credential has the rules for credentials that the listeners share.
package credential
