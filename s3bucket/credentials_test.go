package s3bucket

// Goal: a profile gives the credentials that it gives to AWS's own tools, and a role outlasts a failure of its renewal. Method: a transport
// without a network plays the store, STS and a container's agent, which all have loopback addresses. Time is virtual.

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

const agent = "AWS_CONTAINER_CREDENTIALS_FULL_URI=http://127.0.0.1:3/role"

func saved(t *testing.T, text string) string {
	path := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func withConfig(t *testing.T, text string) string { return "AWS_CONFIG_FILE=" + saved(t, text) }

// cloud issues keys for an hour. Their ID tells how they were obtained: "base>r" is the role r, assumed with the key base.
type cloud struct {
	outage   func(*http.Request) (*http.Response, error) // of all but the store
	renewals int
	signer   string // of the last request to the store
}

var signerID = regexp.MustCompile(`Credential=([^/]*)/|$`)

func (c *cloud) RoundTrip(r *http.Request) (*http.Response, error) {
	w, signer := httptest.NewRecorder(), signerID.FindStringSubmatch(r.Header.Get("Authorization"))[1]
	if r.URL.Host == "127.0.0.1:1" {
		c.signer = signer
		return w.Result(), nil
	}
	c.renewals++
	expires := time.Now().Add(time.Hour).UTC().Format(time.RFC3339)
	switch {
	case c.outage != nil:
		return c.outage(r)
	case r.URL.Host == "127.0.0.1:2":
		id := signer + r.FormValue("WebIdentityToken") + ">" + r.FormValue("RoleArn") + r.FormValue("ExternalId")
		fmt.Fprintf(w, `<%[1]sResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><%[1]sResult><Credentials>`+
			`<AccessKeyId>%s</AccessKeyId><SecretAccessKey>HIDDEN</SecretAccessKey><Expiration>%s</Expiration>`+
			`</Credentials></%[1]sResult></%[1]sResponse>`, r.FormValue("Action"), id, expires)
	case r.URL.Host == "127.0.0.1:3":
		fmt.Fprintf(w, `{"AccessKeyId": "container", "SecretAccessKey": "HIDDEN", "Expiration": %q}`, expires)
	default:
		return nil, errors.New("the test has no such host")
	}
	return w.Result(), nil
}

func (c *cloud) open(t *testing.T, environment ...string) *bucket {
	setEnvironment(t, slices.Concat(environment, []string{"AWS_ENDPOINT_URL_STS=http://127.0.0.1:2", "AWS_EC2_METADATA_DISABLED=true"})...)
	b, err := open("s3://jobs?endpoint=http://127.0.0.1:1", c)
	require.NoError(t, err)
	return b
}

// deny repeats the secret of the request.
func deny(r *http.Request) (*http.Response, error) {
	secret := "baseHIDDEN"
	if r.Header.Get("Authorization") == "" {
		secret = "eyJ.HIDDEN"
	}
	w := httptest.NewRecorder()
	w.WriteHeader(http.StatusForbidden)
	io.WriteString(w, `<ErrorResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><Error><Code>AccessDenied</Code>`+
		`<Message>not authorized to perform: sts:AssumeRole; `+secret+`</Message></Error></ErrorResponse>`)
	return w.Result(), nil
}

const (
	baseKeys  = "aws_access_key_id = base\naws_secret_access_key = baseHIDDEN\n"
	roleOfKey = "[default]\nrole_arn = r\nsource_profile = base\n[profile base]\n" + baseKeys
)

func TestRolesOfProfiles(t *testing.T) {
	const p = "[profile p]\nrole_arn = r\n"
	for config, signer := range map[string]string{
		p + "source_profile = k\nexternal_id = +x\n[profile k]\n" + baseKeys:                              "base>r+x",
		p + "source_profile = q\n[profile q]\nrole_arn = q\nsource_profile = k\n[profile k]\n" + baseKeys: "base>q>r",
		p + "source_profile = p\n" + baseKeys:                                                             "base>r",
		p + "source_profile = default\n":                                                                  "shared>r",
		p + baseKeys:                                                                                      "base",
		p + "credential_source = EcsContainer\n":                                                          "container>r",
		p + "web_identity_token_file = " + saved(t, "token"):                                              "token>r",
	} {
		var c cloud
		shared := "AWS_SHARED_CREDENTIALS_FILE=" + saved(t, "[default]\naws_access_key_id = shared\naws_secret_access_key = HIDDEN\n")
		b := c.open(t, withConfig(t, config), shared, "AWS_PROFILE=p\r", agent)
		require.NoError(t, operations["create"](t.Context(), b), config)
		require.Equal(t, signer, c.signer)
	}
	for config, says := range map[string]string{
		p + "source_profile = p\n":                                              "loop",
		p + "source_profile = gone\n":                                           "missing",
		p + "source_profile = p\nmfa_serial = m\n" + baseKeys:                   "mfa_serial",
		p + "credential_source = Environment\n":                                 "credential_source is not available",
		p + "source_profile = p\n" + baseKeys:                                   "not authorized to perform: sts:AssumeRole",
		"[profile p]\nsso_session = s\nsso_account_id = 1\nsso_role_name = r\n": "aws sso login",
	} {
		c := cloud{outage: deny}
		requireFailure(t, operations["create"](t.Context(), c.open(t, withConfig(t, config), "AWS_PROFILE=p")), says)
		require.Empty(t, c.signer)
	}
}

func TestKeysOutlastAFailedRenewal(t *testing.T) {
	stall := func(r *http.Request) (*http.Response, error) {
		select {
		case <-r.Context().Done():
		case <-time.After(silenceTimeout):
		}
		return nil, os.ErrDeadlineExceeded
	}
	for _, environment := range [][]string{
		{agent},
		{"AWS_WEB_IDENTITY_TOKEN_FILE=" + saved(t, "token"), "AWS_ROLE_ARN=r"},
		{withConfig(t, roleOfKey)},
	} {
		for _, outage := range []func(*http.Request) (*http.Response, error){deny, stall} {
			synctest.Test(t, func(t *testing.T) {
				var c cloud
				b := c.open(t, environment...)
				expires := time.Now().Add(time.Hour)
				require.NoError(t, operations["create"](t.Context(), b))
				c.outage = outage
				for time.Until(expires) > 10*time.Second {
					began := time.Now()
					require.NoError(t, operations["create"](t.Context(), b), "%v before the end", time.Until(expires))
					require.LessOrEqual(t, time.Since(began), renewalTimeout)
					time.Sleep(5 * time.Second)
				}
				require.InDelta(t, 25, c.renewals, 5, "two a minute, in the last 12 minutes")

				time.Sleep(time.Until(expires))
				requireFailure(t, operations["create"](t.Context(), b), "no credentials from")
				c.outage = nil
				require.NoError(t, operations["create"](t.Context(), b))
			})
		}
	}
}
