package s3bucket

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
)

const (
	setVariables = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"

	renewalTimeout = time.Minute      // the SDK's limit for a credential_process
	renewalPause   = 30 * time.Second // after a failure, while the old keys are valid
	rereadInterval = time.Second      // for the keys in a profile, which a sidecar may rotate
	// instanceGrace is how long the keys of an EC2 instance count as valid after a failed renewal. The SDK reports an hour at most as their
	// lifetime, and Amazon extends it during an outage.
	instanceGrace = 5 * time.Minute
)

// source holds the keys of a bucket. The SDK's cache makes all requests wait for a renewal, which may hang for a minute. Instead, a source
// renews its keys after 80 % of their lifetime, and in the background.
type source struct {
	choose func() (provider, error) // this group of fields is fixed
	name   string                   // of the provider, for errors

	mu sync.Mutex // guards the fields below
	// latest are the current keys. A request may still be using those before them.
	latest, before aws.Credentials
	fromFile       bool          // latest are the keys in a profile
	renewAt        time.Time     // zero means never, once there are keys
	renewal        chan struct{} // closed by renew; nil unless that runs
	failure        error         // of the last renewal
}

// newSource makes no request.
func newSource(choose func() (provider, error)) (*source, error) {
	p, err := choose()
	if err != nil {
		return nil, err
	}
	return &source{choose: choose, name: p.name(), renewAt: time.Now()}, nil
}

// keys begins a renewal that is due. It waits for the renewal only if there are no valid keys, or if they just come from a file.
func (s *source) keys(ctx context.Context) (aws.Credentials, error) {
	s.mu.Lock()
	if s.renewal == nil && !s.renewAt.IsZero() && !time.Now().Before(s.renewAt) {
		s.renewal = make(chan struct{})
		go s.renew() // ends within renewalTimeout; only requests wait for it
	}
	renewal := s.renewal
	mustWait := renewal != nil && (s.fromFile || !s.validLocked())
	s.mu.Unlock()
	if mustWait {
		select {
		case <-renewal:
		case <-ctx.Done():
			return aws.Credentials{}, ctx.Err()
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.validLocked() || s.failure == nil { // If new keys have expired by this clock, the store decides.
		return s.latest, nil
	}
	return aws.Credentials{}, s.failure
}

func (s *source) validLocked() bool {
	return s.latest.HasKeys() && (!s.latest.CanExpire || time.Now().Before(s.latest.Expires))
}

// renew chooses the provider anew, so that it reads the files again and has no cached keys.
func (s *source) renew() {
	var keys aws.Credentials
	p, err := s.choose()
	if err == nil {
		keys, err = s.retrieve(p)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	close(s.renewal)
	s.renewal = nil
	if err != nil {
		s.failure = &credentialsError{source: s.name, cause: err.Error()}
		s.keepLocked(p)
		return
	}
	if !slices.Equal(secretsOf(keys), secretsOf(s.latest)) {
		s.before = s.latest
	}
	s.latest = keys
	s.failure = nil
	s.fromFile = p.is(aws.CredentialSourceProfile)
	switch {
	case s.fromFile:
		s.renewAt = time.Now().Add(rereadInterval)
	case !keys.CanExpire:
		s.renewAt = time.Time{}
	default:
		s.renewAt = time.Now().Add(max(time.Until(keys.Expires)/5*4, rereadInterval))
	}
}

func (s *source) retrieve(p provider) (aws.Credentials, error) {
	if p.name() != s.name { // The SDK goes on to another identity if a file is empty for a moment.
		return aws.Credentials{}, errors.New("it is no longer configured")
	}
	ctx, cancel := context.WithTimeout(context.Background(), renewalTimeout)
	defer cancel()
	keys, err := p.Retrieve(ctx)
	if err != nil {
		return aws.Credentials{}, errors.New(safeCause(err))
	}
	keys.AccessKeyID = trimmed(keys.AccessKeyID)
	keys.SecretAccessKey = trimmed(keys.SecretAccessKey)
	keys.SessionToken = trimmed(keys.SessionToken)
	if !keys.HasKeys() { // the request would be anonymous
		return aws.Credentials{}, errors.New("its keys are empty")
	}
	return keys, nil
}

// keepLocked goes on with the old keys after a failed renewal.
func (s *source) keepLocked(p provider) {
	if p.is(aws.CredentialSourceIMDS) && s.latest.CanExpire && time.Until(s.latest.Expires) < instanceGrace {
		s.latest.Expires = time.Now().Add(instanceGrace)
	}
	var pause time.Duration
	if s.fromFile {
		pause = rereadInterval
	} else if s.validLocked() {
		pause = min(renewalPause, time.Until(s.latest.Expires)/2)
	}
	s.renewAt = time.Now().Add(pause)
}

func secretsOf(v aws.Credentials) []string {
	return []string{v.SessionToken, v.SecretAccessKey, v.AccessKeyID}
}

// redact removes the credentials from a text that the store has sent.
func (s *source) redact(text string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, secret := range append(secretsOf(s.latest), secretsOf(s.before)...) {
		if secret != "" {
			text = strings.NewReplacer(secret, "[credential]", url.QueryEscape(secret), "[credential]").Replace(text)
		}
	}
	return text
}

// credentialsError does not wrap its cause, since a missing file must not match fs.ErrNotExist, which means a missing object.
type credentialsError struct{ source, cause string }

func (e *credentialsError) Error() string {
	return fmt.Sprintf("no credentials from %s: %s; correct that, or %s", e.source, e.cause, setVariables)
}
