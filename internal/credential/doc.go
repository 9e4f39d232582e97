// Package credential reads secrets, tokens, logins and certificates as people, editors and shells save them. The CLI, bourse-node and the
// library all use it, so that one file means the same to each. No error repeats its input.
//
// Files:
//   - text.go: byte order marks and quotes, PEM files and tokens
//   - secret.go: what keys are derived from, and texts that are secrets only by mistake
//   - logins.go: lines of USER:PASSWORD, and a password alone
//   - certificate.go: the name of a client with a certificate
package credential
