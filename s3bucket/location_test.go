package s3bucket

// Goal: a URL and the environment select the intended address and credentials. Method: nothing here opens a connection. The transport
// only returns the request that it was given, and no source of credentials is asked but that of fixed keys.

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// recorder is a transport without a network.
type recorder struct{ last *http.Request }

func (r *recorder) RoundTrip(request *http.Request) (*http.Response, error) {
	r.last = request
	return &http.Response{StatusCode: http.StatusNoContent, Body: http.NoBody}, nil
}

func TestAddress(t *testing.T) {
	for _, c := range []struct{ url, environment, address, region string }{
		{"s3://jobs", "", "https://jobs.s3.us-east-1.amazonaws.com/x", "us-east-1"},
		{"s3://jobs/a/b/", "AWS_DEFAULT_REGION=eu-west-1", "https://jobs.s3.eu-west-1.amazonaws.com/a/b/x", "eu-west-1"},
		{"s3://my.jobs/a", "AWS_REGION=eu-west-2 AWS_DEFAULT_REGION=eu-west-1", "https://s3.eu-west-2.amazonaws.com/my.jobs/a/x", "eu-west-2"},
		{"s3://jobs?region=eu-west-3", "AWS_REGION=eu-west-2", "https://jobs.s3.eu-west-3.amazonaws.com/x", "eu-west-3"},
		{"s3://jobs//a", "AWS_ENDPOINT_URL=http://a.test:1/", "http://a.test:1/jobs/a/x", "us-east-1"},
		{"s3://jobs", "AWS_ENDPOINT_URL=http://a.test AWS_ENDPOINT_URL_S3=https://b.test", "https://b.test/jobs/x", "us-east-1"},
		{"s3://jobs?endpoint=https://c.test&style=virtual&region=auto", "AWS_ENDPOINT_URL_S3=https://b.test", "https://jobs.c.test/x", "auto"},
		{"s3://jobs?endpoint=https://s3.dualstack.eu-west-1.amazonaws.com", "",
			"https://jobs.s3.dualstack.eu-west-1.amazonaws.com/x", "eu-west-1"},
		{"s3://jobs", "AWS_USE_DUALSTACK_ENDPOINT=true", "https://jobs.s3.dualstack.us-east-1.amazonaws.com/x", "us-east-1"},
		{"s3://jobs?endpoint=https://s3-fips.us-east-2.amazonaws.com", "", "https://jobs.s3-fips.us-east-2.amazonaws.com/x", "us-east-2"},
		{"s3://jobs", "AWS_ENDPOINT_URL=\ufeff\"http://a.test/\" AWS_REGION='auto'", "http://a.test/jobs/x", "auto"},
	} {
		setEnvironment(t, slices.Concat(keys, strings.Fields(c.environment))...)
		var transport recorder
		b, err := open(c.url, &transport)
		require.NoError(t, err, c.url)
		require.Nil(t, transport.last)
		require.NoError(t, b.Delete(t.Context(), "x"))
		require.Equal(t, c.address, transport.last.URL.String())
		require.Contains(t, transport.last.Header.Get("Authorization"), "/"+c.region+"/s3/")
	}
}

func TestRefusedURLs(t *testing.T) {
	setEnvironment(t, keys...)
	for url, says := range map[string]string{
		"":                                          "s3://BUCKET/PREFIX",
		`"s3://jobs"`:                               "without quotes",
		"gs://jobs":                                 "s3://BUCKET/PREFIX",
		"https://a.test/jobs/HIDDEN":                "s3://BUCKET/PREFIX; put the address of a store into AWS_ENDPOINT_URL",
		"arn:aws:s3:::jobs":                         "s3://BUCKET/PREFIX",
		"s3:/jobs/mail":                             "s3://BUCKET/PREFIX",
		"s3://jobs/%ENV%":                           "% as %25",
		"s3:///jobs":                                "s3://BUCKET/PREFIX",
		"s3://id:HIDDEN/jobs":                       "s3://BUCKET/PREFIX",
		"s3://jobs#HIDDEN":                          "s3://BUCKET/PREFIX",
		"s3://id:HIDDEN@jobs":                       "set AWS_ACCESS_KEY_ID",
		"s3://HIDDEN:12/HIDDEN@jobs":                "set AWS_ACCESS_KEY_ID",
		"s3://jobs?secret=HIDDEN":                   "set AWS_ACCESS_KEY_ID",
		"s3://jobs?HIDDEN":                          "set AWS_ACCESS_KEY_ID",
		"s3://jobs?a=%HIDDEN":                       "NAME=VALUE",
		"s3://127.0.0.1:9000/jobs":                  "AWS_ENDPOINT_URL",
		"s3://jobs--use1-az4--x-s3":                 "directory bucket",
		"s3://jobs/a/../b":                          "prefix",
		"s3://jobs/a//b":                            "prefix",
		"s3://jobs?endpoint=":                       "endpoint needs one value",
		"s3://jobs?endpoint=a.test:9000":            "https://HOST",
		"s3://jobs?endpoint=http://a/jobs":          "without the bucket",
		"s3://jobs?region=key/HIDDEN":               "such as eu-west-1",
		"s3://jobs?style=HIDDEN":                    "path or virtual",
		"s3://jobs?endpoint=http://HIDDEN%40a.test": "set AWS_ACCESS_KEY_ID",
	} {
		_, err := Open(url)
		requireFailure(t, err, says)
	}
}

func TestPrefixes(t *testing.T) {
	setEnvironment(t)
	for text, prefix := range map[string]string{
		"\ufeffS3://jobs/mail\r\n": "mail/", "s3://jobs/env=prod/v1.2_a-b+c/größe/队列": "env=prod/v1.2_a-b+c/größe/队列/",
	} {
		l, err := locate(text)
		require.NoError(t, err, "%q", text)
		require.Equal(t, prefix, l.prefix)
	}
	for character, encoded := range map[string]string{" ": "%20", `"`: "%22", "$": "%24", "&": "%26", "\u200b": "%E2%80%8B"} {
		_, err := locate("s3://jobs/mail" + character)
		require.ErrorContains(t, err, fmt.Sprintf("write %+q as %s", character, encoded))
		l, err := locate("s3://jobs/mail" + encoded)
		require.NoError(t, err)
		require.Equal(t, "mail"+character+"/", l.prefix)
	}
}

func TestChoiceOfCredentials(t *testing.T) {
	home := t.TempDir()
	require.NoError(t, os.Mkdir(filepath.Join(home, ".aws"), 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(home, ".aws", "credentials"), nil, 0o600))
	withFile := []string{"HOME=" + home, "USERPROFILE=" + home}
	for _, c := range []struct {
		environment []string
		want        string // the source, or the error
	}{
		{append([]string{"AWS_PROFILE=p"}, keys...), "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"},
		{[]string{"AWS_ACCESS_KEY_ID=idHIDDEN", "AWS_PROFILE=p"}, "only one of"},
		{[]string{"AWS_PROFILE=p", "AWS_WEB_IDENTITY_TOKEN_FILE=f"}, "the AWS profile"},
		{append([]string{"AWS_WEB_IDENTITY_TOKEN_FILE=f"}, withFile...), "the role of AWS_WEB_IDENTITY_TOKEN_FILE"},
		{[]string{"AWS_CONTAINER_CREDENTIALS_RELATIVE_URI=/c"}, "the container's role"},
		{withFile, "the AWS profile"},
		{[]string{withConfig(t, "[default]\nsso_session = s\nsso_role_name = r\n")}, "the AWS profile"},
		{[]string{withConfig(t, "[profile default]\ncredential_process = p q\n")}, "the AWS profile"},
		{[]string{withConfig(t, "[default]\r\nrole_arn = r\r\n")}, "the AWS profile"},
		{[]string{withConfig(t, "[default]\nregion = eu-west-1\n[profile p]\nsso_role_name = r\n")}, "the EC2 instance's role"},
		{[]string{`AWS_EC2_METADATA_DISABLED="true"`}, "there are no credentials"},
		{nil, "the EC2 instance's role"},
		{[]string{"AWS_ENDPOINT_URL=https://bucket.vpce-1.s3.eu-west-1.vpce.amazonaws.com"}, "the EC2 instance's role"},
		{[]string{"AWS_EC2_METADATA_DISABLED=true"}, "there are no credentials"},
		{[]string{"AWS_ENDPOINT_URL=http://127.0.0.1:1"}, "there are no credentials"},
	} {
		setEnvironment(t, c.environment...)
		l, err := locate("s3://jobs")
		require.NoError(t, err)
		if s, err := chooseSource(l); err != nil {
			requireFailure(t, err, c.want)
		} else {
			require.Equal(t, c.want, s.name)
		}
	}
	require.NotContains(t, safeCause(errors.New("bad token HIDDEN")), hidden)
}
