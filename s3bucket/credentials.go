package s3bucket

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

const setVariables = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"

// source is the one place from which a bucket gets its credentials. minio-go's chain of providers would hide the failure of one, try the
// next, and end with anonymous requests.
type source struct {
	credentials.Provider
	name string // for errors

	mu      sync.Mutex
	secrets []string // the latest credentials and those before them, which a request may still be using
}

// chooseSource makes no request.
func chooseSource(l location) (*source, error) {
	keys := credentials.Value{
		AccessKeyID: variable("AWS_ACCESS_KEY_ID"), SecretAccessKey: variable("AWS_SECRET_ACCESS_KEY"),
		SessionToken: variable("AWS_SESSION_TOKEN"), SignerType: credentials.SignatureV4,
	}
	profile := &source{Provider: &credentials.FileAWSCredentials{}, name: "the AWS profile"}
	switch {
	case keys.AccessKeyID != "" && keys.SecretAccessKey != "":
		return &source{Provider: &credentials.Static{Value: keys}, name: "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"}, nil
	case keys.AccessKeyID != "" || keys.SecretAccessKey != "":
		return nil, errors.New("only one of AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY is set: set both")
	case variable("AWS_PROFILE") != "":
		return profile, nil
	case variable("AWS_WEB_IDENTITY_TOKEN_FILE") != "":
		return &source{Provider: &credentials.IAM{}, name: "the role of AWS_WEB_IDENTITY_TOKEN_FILE"}, nil
	case variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "AWS_CONTAINER_CREDENTIALS_FULL_URI") != "":
		return &source{Provider: &credentials.IAM{}, name: "the container's role"}, nil
	case hasCredentialsFile():
		return profile, nil
	case l.isAmazon() && !strings.EqualFold(variable("AWS_EC2_METADATA_DISABLED"), "true"):
		return &source{Provider: &credentials.IAM{}, name: "the EC2 instance's role"}, nil
	}
	return nil, errors.New("there are no credentials: " + setVariables)
}

func hasCredentialsFile() bool {
	if variable("AWS_SHARED_CREDENTIALS_FILE") != "" {
		return true
	}
	home, err := os.UserHomeDir()
	if err == nil {
		_, err = os.Stat(filepath.Join(home, ".aws", "credentials"))
	}
	return err == nil
}

// RetrieveWithCredContext is called by minio-go whenever the credentials have expired.
func (s *source) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	v, err := s.Provider.RetrieveWithCredContext(cc)
	if err != nil || v.AccessKeyID == "" || v.SecretAccessKey == "" {
		return credentials.Value{}, &credentialsError{source: s.name, cause: safeCause(err)}
	}
	latest := []string{v.SessionToken, v.SecretAccessKey, v.AccessKeyID}
	s.mu.Lock()
	defer s.mu.Unlock()
	before := s.secrets[:min(len(s.secrets), len(latest))]
	if !slices.Equal(latest, before) {
		s.secrets = append(latest, before...)
	}
	return v, nil
}

// redact removes the credentials from a text that the store has sent.
func (s *source) redact(text string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, secret := range s.secrets {
		if secret != "" {
			text = strings.ReplaceAll(text, secret, "[credential]")
		}
	}
	return text
}

// safeCause describes the failure of a provider. Most of their errors cannot be shown: that of a malformed file quotes its line, and that
// of a service may quote a token.
func safeCause(err error) string {
	if file, ok := errors.AsType[*fs.PathError](err); ok {
		return "cannot read its file: " + file.Err.Error()
	}
	if network, ok := errors.AsType[*net.OpError](err); ok {
		return network.Error()
	}
	if refusal, ok := errors.AsType[credentials.ErrorResponse](err); ok {
		return fmt.Sprintf("STS answers %.64q", refusal.STSError.Code)
	}
	return "it is missing, malformed, expired or has no keys, which `aws sts get-caller-identity` can tell apart"
}

// credentialsError does not wrap its cause, since a missing file must not match fs.ErrNotExist, which means a missing object.
type credentialsError struct{ source, cause string }

func (e *credentialsError) Error() string {
	return fmt.Sprintf("no credentials from %s: %s; correct that, or %s", e.source, e.cause, setVariables)
}
