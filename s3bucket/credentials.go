package s3bucket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

const (
	setVariables = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"

	// All requests wait for a renewal. So while the old keys are valid, it gets only renewalTimeout, and a pause after a failure.
	renewalTimeout = 2 * time.Second
	renewalPause   = 30 * time.Second
)

// source is the one place from which a bucket gets its credentials. minio-go's chain of providers would hide the failure of one, try the
// next, and end with anonymous requests.
type source struct {
	credentials.Provider
	name string // for errors

	mu sync.Mutex
	// latest are the current credentials. A request may still be using those before them.
	latest, before credentials.Value
	pausedUntil    time.Time // after a failed renewal
}

// chooseSource makes no request.
func chooseSource(l location) (*source, error) {
	keys := credentials.Value{
		AccessKeyID: variable("AWS_ACCESS_KEY_ID"), SecretAccessKey: variable("AWS_SECRET_ACCESS_KEY"),
		SessionToken: variable("AWS_SESSION_TOKEN"), SignerType: credentials.SignatureV4,
	}
	inProfile := &source{Provider: &profile{name: cmp.Or(setting("AWS_PROFILE"), "default"), region: l.region}, name: "the AWS profile"}
	switch {
	case hasKeys(keys):
		return &source{Provider: &credentials.Static{Value: keys}, name: describeVariables()}, nil
	case keys.AccessKeyID != "" || keys.SecretAccessKey != "":
		return nil, errors.New("only one of AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY is set: set both")
	case setting("AWS_PROFILE") != "":
		return inProfile, nil
	case variable("AWS_WEB_IDENTITY_TOKEN_FILE") != "":
		sts := cmp.Or(setting("AWS_ENDPOINT_URL_STS"), amazonSTS(setting("AWS_REGION")))
		return &source{Provider: &credentials.IAM{Endpoint: sts}, name: "the role of AWS_WEB_IDENTITY_TOKEN_FILE"}, nil
	case hasContainerRole():
		return &source{Provider: &credentials.IAM{}, name: "the container's role"}, nil
	case hasDefaultProfile():
		return inProfile, nil
	case l.isAmazon() && mayAskInstance():
		return &source{Provider: &credentials.IAM{}, name: "the EC2 instance's role"}, nil
	}
	return nil, errors.New("there are no credentials: " + setVariables)
}

func hasKeys(v credentials.Value) bool { return v.AccessKeyID != "" && v.SecretAccessKey != "" }

func hasContainerRole() bool {
	return variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "AWS_CONTAINER_CREDENTIALS_FULL_URI") != ""
}

func mayAskInstance() bool { return !strings.EqualFold(setting("AWS_EC2_METADATA_DISABLED"), "true") }

// describeVariables names the variables with the keys, for a denial. Their quotes are only pointed out, since a password may have some.
func describeVariables() string {
	const both = "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
	for _, name := range []string{"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"} {
		if setting(name) != variable(name) {
			return both + " (the value of " + name + " includes quotes)"
		}
	}
	return both
}

// IsExpired is called by minio-go before each request. A role counts as expired from 80 % of its lifetime on.
func (s *source) IsExpired() bool {
	s.mu.Lock()
	paused := time.Now().Before(s.pausedUntil)
	s.mu.Unlock()
	return !paused && s.Provider.IsExpired()
}

// RetrieveWithCredContext is called by minio-go whenever the credentials have expired, by one goroutine at a time.
func (s *source) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	s.mu.Lock()
	old := s.latest
	s.mu.Unlock()
	if time.Now().Before(old.Expiration) {
		limited := *cc
		ctx, cancel := context.WithTimeout(cmp.Or(cc.Context, context.Background()), renewalTimeout)
		defer cancel()
		limited.Context = ctx
		cc = &limited
	}
	v, err := s.Provider.RetrieveWithCredContext(cc)

	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil && hasKeys(v) {
		if !slices.Equal(secretsOf(v), secretsOf(old)) {
			s.before = old
		}
		s.latest = v
		return v, nil
	}
	if left := time.Until(old.Expiration); left > 0 {
		s.pausedUntil = time.Now().Add(min(renewalPause, left/2))
		return old, nil
	}
	return credentials.Value{}, &credentialsError{source: s.name, cause: safeCause(err)}
}

func secretsOf(v credentials.Value) []string {
	return []string{v.SessionToken, v.SecretAccessKey, v.AccessKeyID}
}

// redact removes the credentials from a text that the store has sent.
func (s *source) redact(text string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return redact(redact(text, s.latest), s.before)
}

func redact(text string, v credentials.Value) string {
	for _, secret := range secretsOf(v) {
		if secret != "" {
			text = strings.NewReplacer(secret, "[credential]", url.QueryEscape(secret), "[credential]").Replace(text)
		}
	}
	return text
}

// withoutKeys removes the keys that have signed a request to STS from its refusal.
func withoutKeys(err error, v credentials.Value) error {
	refusal, ok := errors.AsType[credentials.ErrorResponse](err)
	if !ok {
		return err
	}
	refusal.STSError.Message = redact(refusal.STSError.Message, v)
	return refusal
}

var webToken = regexp.MustCompile(`eyJ[\w.-]+`)

// safeCause describes the failure of a provider. Most of their errors cannot be shown: that of a malformed file quotes its line, and that
// of a service may quote a token.
func safeCause(err error) string {
	if mistake, ok := errors.AsType[profileError](err); ok {
		return mistake.Error()
	}
	if err != nil && strings.Contains(err.Error(), "`aws sso login`") {
		return "its SSO session is missing or has expired, which `aws sso login` renews"
	}
	if file, ok := errors.AsType[*fs.PathError](err); ok {
		return "cannot read its file: " + file.Err.Error()
	}
	if network, ok := errors.AsType[*net.OpError](err); ok {
		return network.Error()
	}
	if refusal, ok := errors.AsType[credentials.ErrorResponse](err); ok {
		said := fmt.Sprintf("STS answers %.64q", refusal.STSError.Code)
		if refusal.STSError.Code == "AccessDenied" {
			said += quoteMessage(webToken.ReplaceAllString(refusal.STSError.Message, "[credential]"))
		}
		return said
	}
	return "it is missing, malformed, expired or has no keys, which `aws sts get-caller-identity` can tell apart"
}

// credentialsError does not wrap its cause, since a missing file must not match fs.ErrNotExist, which means a missing object.
type credentialsError struct{ source, cause string }

func (e *credentialsError) Error() string {
	return fmt.Sprintf("no credentials from %s: %s; correct that, or %s", e.source, e.cause, setVariables)
}
