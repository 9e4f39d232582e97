// Package users holds the users of a definitions file: their passwords, tags and permissions, which mean what they do in RabbitMQ. No
// user changes once a List is built, and all values are safe for concurrent use.
package users

import (
	"context"
	"maps"
	"slices"
)

// Tag is a role of a user. A file may have other tags, which have no effect.
type Tag string

// The tags that have an effect.
const (
	Administrator Tag = "administrator"
	Monitoring    Tag = "monitoring"
	Policymaker   Tag = "policymaker"
	Management    Tag = "management"
	Impersonator  Tag = "impersonator"
)

// Guest is the user that every RabbitMQ starts with. Its password is known, and only a setting outside the file confines it to loopback.
const Guest = "guest"

// User is a user with the permissions of all virtual hosts. The methods of a nil User grant nothing.
type User struct {
	Name        string
	Password    Password
	HasPassword bool // also if its hash is of an algorithm that Password lacks
	LocalOnly   bool // the user may log in only from a loopback address
	Tags        []Tag
	Permissions map[string]Permissions // by virtual host; the user may connect to no other
}

// Has reports whether the user has one of the tags.
func (u *User) Has(tags ...Tag) bool {
	return u != nil && slices.ContainsFunc(u.Tags, func(t Tag) bool { return slices.Contains(tags, t) })
}

// MayManage reports whether the user may log in over HTTP.
func (u *User) MayManage() bool { return u.Has(Administrator, Monitoring, Policymaker, Management) }

// MayMonitor reports whether the user may see the statistics and the connections of all virtual hosts.
func (u *User) MayMonitor() bool { return u.Has(Administrator, Monitoring) }

// In returns the permissions of the user in a virtual host, and whether the user may connect to it.
func (u *User) In(vhost string) (Permissions, bool) {
	if u == nil {
		return Permissions{}, false
	}
	p, ok := u.Permissions[vhost]
	return p, ok
}

// VHosts returns the sorted names of the virtual hosts to which the user may connect.
func (u *User) VHosts() []string {
	if u == nil {
		return nil
	}
	return slices.Sorted(maps.Keys(u.Permissions))
}

// Administers reports whether the user is an administrator whom no permission restricts in the virtual host.
func (u *User) Administers(vhost string) bool {
	p, _ := u.In(vhost)
	return u.Has(Administrator) && p.Configure.All && p.Write.All && p.Read.All
}

// Permissions are those of one user in one virtual host. The zero value allows nothing.
type Permissions struct{ Configure, Write, Read Pattern }

// Pattern is a set of names of queues and exchanges. The zero value is empty.
type Pattern struct {
	All   bool // it is known to match every name
	Match func(name string) (bool, error)
}

// Allows reports whether the pattern matches name. The error says that matching has taken too long, and the result is then false.
func (p Pattern) Allows(name string) (bool, error) {
	if p.All || p.Match == nil {
		return p.All, nil
	}
	return p.Match(name)
}

// List maps names to users.
type List map[string]*User

// Login returns the user with that name and password, or nil. An unknown name costs a hash too, so that the time does not reveal it. That
// hash is never PBKDF2: wrong passwords are limited for each name, so strangers could then use any amount of CPU.
func (l List) Login(ctx context.Context, name, password string) *User {
	u := l[name]
	var want Password
	if u != nil {
		want = u.Password
	}
	if !want.Matches(ctx, password) {
		return nil
	}
	return u
}
