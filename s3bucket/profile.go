package s3bucket

import (
	"cmp"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/minio/minio-go/v7/pkg/credentials"
	"gopkg.in/ini.v1"
)

// profile is a provider for a profile of AWS's files. It adds role_arn to that of minio-go, which has keys, SSO and credential_process.
type profile struct {
	credentials.Expiry
	name   string
	region string // for STS
}

// profileError is a mistake in a profile. Its text quotes nothing of the files.
type profileError string

func (e profileError) Error() string { return string(e) }

func (p *profile) Retrieve() (credentials.Value, error) { return p.RetrieveWithCredContext(nil) }

func (p *profile) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	v, err := p.resolve(cc, p.name, nil)
	if err == nil {
		p.SetExpiration(v.Expiration, credentials.DefaultExpiryWindow) // keys without an expiration are read again for each request
	}
	return v, err
}

// resolve returns the credentials of a profile. askers are the profiles that have led to it through source_profile.
func (p *profile) resolve(cc *credentials.CredContext, name string, askers []string) (v credentials.Value, err error) {
	settings := readProfile(name)
	hasSource := cmp.Or(settings["source_profile"], settings["credential_source"], settings["web_identity_token_file"]) != ""
	givesItsKeys := len(askers) > 0 && settings["aws_access_key_id"] != "" // so a profile can be its own source
	switch {
	case settings["role_arn"] == "" || !hasSource || givesItsKeys:
		return (&credentials.FileAWSCredentials{Profile: name}).RetrieveWithCredContext(cc)
	case slices.Contains(askers, name):
		return v, profileError("source_profile forms a loop")
	case settings["mfa_serial"] != "":
		return v, profileError("it has mfa_serial, and a service cannot ask for a code")
	case settings["web_identity_token_file"] != "":
		identity := &credentials.STSWebIdentity{STSEndpoint: p.stsEndpoint(), RoleARN: settings["role_arn"]}
		credentials.WithWebIdentityTokenFile(settings["web_identity_token_file"])(identity)
		return identity.RetrieveWithCredContext(cc)
	case settings["source_profile"] != "":
		v, err = p.resolve(cc, settings["source_profile"], append(askers, name))
	case settings["credential_source"] == "EcsContainer" && hasContainerRole(),
		settings["credential_source"] == "Ec2InstanceMetadata" && mayAskInstance():
		v, err = (&credentials.IAM{}).RetrieveWithCredContext(cc)
	default:
		return v, profileError("its credential_source is not available here")
	}
	if err != nil || !hasKeys(v) {
		return v, err
	}
	seconds, _ := strconv.Atoi(settings["duration_seconds"]) // 0 is the role's default
	role := &credentials.STSAssumeRole{STSEndpoint: p.stsEndpoint(), Options: credentials.STSAssumeRoleOptions{
		AccessKey: v.AccessKeyID, SecretKey: v.SecretAccessKey, SessionToken: v.SessionToken, Location: p.region,
		RoleARN: settings["role_arn"], RoleSessionName: cmp.Or(settings["role_session_name"], "bourse"),
		ExternalID: settings["external_id"], DurationSeconds: seconds,
	}}
	assumed, err := role.RetrieveWithCredContext(cc)
	return assumed, withoutKeys(err, v)
}

func (p *profile) stsEndpoint() string {
	return cmp.Or(setting("AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL"), amazonSTS(p.region))
}

func amazonSTS(region string) string {
	switch {
	case region == "":
		return credentials.DefaultSTSRoleEndpoint
	case strings.HasPrefix(region, "cn-"):
		return "https://sts." + region + ".amazonaws.com.cn"
	}
	return "https://sts." + region + ".amazonaws.com"
}

// hasDefaultProfile ignores a config file that sets only such things as the region, as one often does beside the role of an EC2 instance.
func hasDefaultProfile() bool {
	if _, err := os.Stat(awsFile("AWS_SHARED_CREDENTIALS_FILE", "credentials")); err == nil || variable("AWS_SHARED_CREDENTIALS_FILE") != "" {
		return true
	}
	settings := readProfile("default")
	return cmp.Or(settings["aws_access_key_id"], settings["sso_role_name"], settings["credential_process"], settings["role_arn"]) != ""
}

// readProfile merges a profile's sections. It skips a file that cannot be read, which minio-go reports when it is asked for the keys.
func readProfile(name string) map[string]string {
	settings := map[string]string{}
	add := func(path string, sections ...string) {
		file, err := ini.Load(path)
		if err != nil {
			return
		}
		for _, section := range sections {
			maps.Copy(settings, file.Section(section).KeysHash())
		}
	}
	add(awsFile("AWS_CONFIG_FILE", "config"), name, "profile "+name)
	add(awsFile("AWS_SHARED_CREDENTIALS_FILE", "credentials"), name)
	return settings
}

// awsFile returns the path in a variable, or else that of a file in ~/.aws. It is empty if there is no home directory.
func awsFile(override, name string) string {
	home, err := os.UserHomeDir()
	if path := os.Getenv(override); path != "" || err != nil { // untrimmed, as minio-go reads it
		return path
	}
	return filepath.Join(home, ".aws", name)
}
