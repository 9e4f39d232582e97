package s3bucket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"regexp"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials/endpointcreds"
	"github.com/aws/aws-sdk-go-v2/credentials/processcreds"
	"github.com/aws/aws-sdk-go-v2/credentials/stscreds"
	"github.com/aws/aws-sdk-go-v2/service/sts"
	"github.com/aws/smithy-go"
	"github.com/aws/smithy-go/logging"
)

// loadConfig reads the SDK's variables and files. It makes no request: the defaults mode "auto" would ask the EC2 instance for its region.
func loadConfig(options ...func(*config.LoadOptions) error) (aws.Config, error) {
	options = append(options, config.WithDefaultsMode(aws.DefaultsModeLegacy), config.WithLogger(logging.Nop{}))
	cfg, err := config.LoadDefaultConfig(context.Background(), options...)
	if err != nil {
		return cfg, errors.New(configMistake(err))
	}
	return cfg, nil
}

// settings are those of the SDK's variables, or else of its profile. Each may be empty.
type settings struct{ region, s3Endpoint, stsEndpoint string }

func loadSettings() (settings, error) {
	cfg, err := loadConfig(config.WithCredentialsProvider(aws.AnonymousCredentials{}))
	if err != nil {
		return settings{}, err
	}
	region := cmp.Or(setting("AWS_REGION", "AWS_DEFAULT_REGION"), unquoted(cfg.Region))
	return settings{region: region, s3Endpoint: endpointOf(cfg, "S3"), stsEndpoint: endpointOf(cfg, "STS")}, nil
}

func endpointOf(cfg aws.Config, service string) string {
	if ignore, _, _ := config.GetIgnoreConfiguredEndpoints(context.Background(), cfg.ConfigSources); ignore { // it never fails
		return ""
	}
	endpoint := setting("AWS_ENDPOINT_URL_"+service, "AWS_ENDPOINT_URL")
	for _, source := range cfg.ConfigSources {
		if profile, ok := source.(config.SharedConfig); ok {
			own, _, _ := profile.GetServiceBaseEndpoint(context.Background(), service) // it never fails
			endpoint = cmp.Or(endpoint, own, profile.BaseEndpoint)
		}
	}
	return endpoint
}

// amazonDomain returns what follows the service in the host names of a region, such as "cn-north-1.amazonaws.com.cn". The SDK exports its
// table of partitions only through the endpoints of services.
func amazonDomain(region string) (string, error) {
	endpoint, err := sts.NewDefaultEndpointResolverV2().ResolveEndpoint(context.Background(), sts.EndpointParameters{Region: &region})
	return strings.TrimPrefix(endpoint.URI.Host, "sts."), err
}

// provider is the source of credentials that the SDK has chosen.
type provider struct {
	aws.CredentialsProvider
	chain []aws.CredentialSource // the steps that lead to the keys; not empty
}

// chooseProvider makes no request. Later ones go through client.
func chooseProvider(l location, client aws.HTTPClient) (provider, error) {
	// The SDK makes its clients for STS before it reads AWS_ENDPOINT_URL. They would send a token for the user's store to Amazon.
	toEndpoint := func(o *sts.Options) {
		if l.settings.stsEndpoint != "" {
			o.BaseEndpoint = &l.settings.stsEndpoint
		}
	}
	cfg, err := loadConfig(
		config.WithRegion(cmp.Or(l.settings.region, l.region)),
		config.WithHTTPClient(client),
		config.WithEndpointCredentialOptions(func(o *endpointcreds.Options) { o.HTTPClient = client }),
		config.WithCredentialsCacheOptions(func(o *aws.CredentialsCacheOptions) { o.ExpiryWindow = 0 }), // source needs the true time
		config.WithWebIdentityRoleCredentialOptions(func(o *stscreds.WebIdentityRoleOptions) {
			if c, ok := o.Client.(*sts.Client); ok {
				o.Client = sts.New(c.Options(), toEndpoint)
			}
		}),
		config.WithAssumeRoleCredentialOptions(func(o *stscreds.AssumeRoleOptions) {
			if c, ok := o.Client.(*sts.Client); ok {
				o.Client = sts.New(c.Options(), toEndpoint)
			}
		}),
	)
	if err != nil {
		return provider{}, err
	}
	p := provider{CredentialsProvider: cfg.Credentials}
	if chain, ok := cfg.Credentials.(aws.CredentialProviderSource); ok {
		p.chain = chain.ProviderSources()
	}
	switch {
	case len(p.chain) == 0:
		return p, errors.New("there are no credentials: " + setVariables)
	case !slices.Contains(p.chain, aws.CredentialSourceIMDS):
		return p, nil
	case !l.isAmazon:
		return p, errors.New("there are no credentials, and the role of an EC2 instance is only for Amazon S3: " + setVariables)
	case strings.EqualFold(setting("AWS_EC2_METADATA_DISABLED"), "true"):
		return p, errors.New("there are no credentials: " + setVariables)
	}
	return p, nil
}

func (p provider) is(source aws.CredentialSource) bool {
	return len(p.chain) == 1 && p.chain[0] == source
}

// name is for errors.
func (p provider) name() string {
	switch {
	case p.is(aws.CredentialSourceEnvVars):
		return describeVariables()
	case p.is(aws.CredentialSourceEnvVarsSTSWebIDToken):
		return "the role of AWS_WEB_IDENTITY_TOKEN_FILE"
	case p.is(aws.CredentialSourceHTTP):
		return "the container's role"
	case p.is(aws.CredentialSourceIMDS):
		return "the EC2 instance's role"
	}
	return "the AWS profile"
}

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

// The SDK's errors cannot be shown: they may quote a file, the output of a helper, or a service that repeats a token. These patterns find
// the parts that can.
var (
	variableName  = regexp.MustCompile(`\bAWS_[A-Z0-9_]{1,60}`)
	missingAction = regexp.MustCompile(`(User: arn:\S+ is )?[Nn]ot authorized to perform:? sts:\w+( on resource: arn:\S+)?`)
)

func isError[E error](err error) bool {
	_, ok := errors.AsType[E](err)
	return ok
}

// configMistake describes an error of config.LoadDefaultConfig.
func configMistake(err error) string {
	switch {
	case isError[config.SharedConfigAssumeRoleError](err):
		return "the source_profile of the AWS profile is missing, has no credentials, or forms a loop: correct it"
	case isError[config.SharedConfigProfileNotExistError](err):
		return "AWS's files lack the profile that AWS_PROFILE names: correct the variable, which must have no quotes, or unset it"
	case isError[config.AssumeRoleTokenProviderNotSetError](err):
		return "the AWS profile has mfa_serial, and a service cannot ask for a code: use another profile"
	}
	return "the AWS SDK refuses its configuration: check " + cmp.Or(variableName.FindString(err.Error()), "the AWS_ variables") +
		" and the profile, as `aws sts get-caller-identity` does"
}

// safeCause describes the failure of a provider.
func safeCause(err error) string {
	if refusal, ok := errors.AsType[smithy.APIError](err); ok {
		return fmt.Sprintf("the service answers %.64q", refusal.ErrorCode()) + quoteMessage(missingAction.FindString(refusal.ErrorMessage()))
	}
	if network, ok := errors.AsType[*net.OpError](err); ok {
		return network.Error()
	}
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return "its credential_process has ended with " + exit.Error()
	}
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return "it has not answered in time"
	case errors.Is(err, exec.ErrNotFound):
		return "its credential_process needs a shell, and there is none in PATH"
	case isError[*processcreds.ProviderError](err):
		return "its credential_process has not printed JSON with Version 1, AccessKeyId and SecretAccessKey"
	case strings.Contains(err.Error(), "failed to retrieve jwt"):
		return "its token file cannot be read"
	case strings.Contains(err.Error(), "SSO"):
		return "its SSO session is missing or has expired, which `aws sso login` renews"
	}
	return "it is missing, malformed, expired or has no keys, which `aws sts get-caller-identity` can tell apart"
}
