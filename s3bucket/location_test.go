package s3bucket

// Goal: a URL and the environment select the address that they select in the AWS SDK. Method: nothing here opens a connection. The
// transport keeps and refuses each request, and no source of credentials is asked but that of fixed keys.

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/stretchr/testify/require"
)

func TestAddress(t *testing.T) {
	regional := withConfig(t, "[default]\nregion = eu-north-1\n")
	own := withConfig(t, "[default]\nendpoint_url = http://d.test\n[profile p]\nendpoint_url = http://d.test\nservices = s\n"+
		"[services s]\ns3 =\n  endpoint_url = http://e.test\n")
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
		{"s3://jobs", regional, "https://jobs.s3.eu-north-1.amazonaws.com/x", "eu-north-1"},
		{"s3://jobs", regional + " AWS_REGION=eu-west-2", "https://jobs.s3.eu-west-2.amazonaws.com/x", "eu-west-2"},
		{"s3://jobs", own, "http://d.test/jobs/x", "us-east-1"},
		{"s3://jobs", own + " AWS_PROFILE=p", "http://e.test/jobs/x", "us-east-1"},
		{"s3://jobs", own + " AWS_PROFILE=p AWS_ENDPOINT_URL=http://a.test", "http://a.test/jobs/x", "us-east-1"},
		{"s3://jobs", own + " AWS_IGNORE_CONFIGURED_ENDPOINT_URLS=true", "https://jobs.s3.us-east-1.amazonaws.com/x", "us-east-1"},
		{"s3://jobs?region=cn-north-1", "", "https://jobs.s3.cn-north-1.amazonaws.com.cn/x", "cn-north-1"},
		{"s3://jobs?region=us-gov-west-1", "", "https://jobs.s3.us-gov-west-1.amazonaws.com/x", "us-gov-west-1"},
		// minio-go does not know these regions.
		{"s3://jobs", "AWS_REGION=me-west-1", "https://jobs.s3.me-west-1.amazonaws.com/x", "me-west-1"},
		{"s3://my.jobs", "AWS_REGION=sa-west-1", "https://s3.sa-west-1.amazonaws.com/my.jobs/x", "sa-west-1"},
		{"s3://jobs?endpoint=https://s3.sa-west-1.amazonaws.com", "", "https://jobs.s3.sa-west-1.amazonaws.com/x", "sa-west-1"},
		{"s3://jobs?region=me-west-1", "AWS_USE_DUALSTACK_ENDPOINT=true", "https://jobs.s3.dualstack.me-west-1.amazonaws.com/x", "me-west-1"},
		{"s3://jobs", "AWS_REGION=eusc-de-east-1", "https://jobs.s3.eusc-de-east-1.amazonaws.eu/x", "eusc-de-east-1"},
		{"s3://jobs?endpoint=https://s3.eusc-de-east-1.amazonaws.eu", "", "https://jobs.s3.eusc-de-east-1.amazonaws.eu/x", "eusc-de-east-1"},
	} {
		setEnvironment(t, slices.Concat(keys, strings.Fields(c.environment))...)
		var transport refuser
		b, err := open(c.url, &transport, &transport)
		require.NoError(t, err, c.url)
		require.Nil(t, transport.last)
		require.ErrorContains(t, b.Delete(t.Context(), "x"), errRefused.Error())
		require.Equal(t, c.address, transport.last.URL.String())
		requireSignedAsByTheSDK(t, transport.last, c.region)
	}
}

func requireSignedAsByTheSDK(t *testing.T, request *http.Request, region string) {
	at, err := time.Parse("20060102T150405Z", request.Header.Get("X-Amz-Date"))
	require.NoError(t, err)
	again := request.Clone(t.Context())
	again.Host = "" // that of the URL
	signer := aws.Credentials{AccessKeyID: "idHIDDEN", SecretAccessKey: "key/HIDDEN", SessionToken: "tokenHIDDEN"}
	require.NoError(t, v4.NewSigner().SignHTTP(t.Context(), signer, again, request.Header.Get("X-Amz-Content-Sha256"), "s3", region, at))
	require.Equal(t, again.Header.Get("Authorization"), request.Header.Get("Authorization"))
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
		_, err := open(url, new(refuser), new(refuser))
		requireFailure(t, err, says)
	}
}

func TestOversizeURLsGetAShortError(t *testing.T) {
	setEnvironment(t, keys...)
	for _, start := range []string{
		"", "s3://", "s3://jobs/", "s3://jobs?", "s3://jobs?endpoint=http://", "s3://jobs?region=", "s3://jobs?style=",
	} {
		b, err := open(start+strings.Repeat("x", 70_000), new(refuser), new(refuser))
		if err == nil {
			err = b.Delete(t.Context(), "x")
		}
		require.Less(t, len(err.Error()), 300, start)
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
