package clientsecurity

import (
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

const oauthLogin = "security.protocol=SASL_PLAINTEXT|sasl.mechanism=OAUTHBEARER|" + endpointKey + "="

func TestClientCredentialsUnderEachClientsNames(t *testing.T) {
	idp := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		id, password, _ := r.BasicAuth()
		fmt.Fprintf(w, `{"access_token":"%s/%s/%s/%s","expires_in":"60"}`, r.PostFormValue("grant_type"), id, password, r.PostFormValue("scope"))
	}))
	defer idp.Close()
	ca := testcert.WriteFile(t.TempDir(), "idp.crt", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: idp.Certificate().Raw}))
	for _, text := range []string{
		"sasl.oauthbearer.method=oidc|sasl.oauthbearer.client.id=app|sasl.oauthbearer.client.secret=s+s|sasl.oauthbearer.scope=kafka|" +
			"sasl.oauthbearer.extensions=pool=1|https.ca.location=" + ca,
		"sasl.login.callback.handler.class=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler|" +
			`sasl.jaas.config=OAuthBearerLoginModule required clientId="app" clientSecret="s+s" scope="kafka" extension_pool="1" ssl.truststore.location="` + ca + `";`,
	} {
		got, err := firstMessage(t, mustParse(t, oauthLogin+idp.URL+"|"+text))
		if want := "n,,\x01auth=Bearer client_credentials/app/s+s/kafka\x01pool=1\x01\x01"; got != want {
			t.Errorf("%s: sends %q, %v, want %q", text, got, err, want)
		}
	}
}

func TestTokenEndpointFailures(t *testing.T) {
	idp := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var status int
		_, _ = fmt.Sscanf(r.URL.Path, "/%d", &status)
		w.Header().Set("Location", "/200")
		w.WriteHeader(status)
		fmt.Fprintf(w, `{"error":%q,"error_description":"hunter2"}`, map[bool]string{true: "invalid_client", false: "hunter2"}[status == 401])
	}))
	defer idp.Close()
	for status, want := range map[int]struct {
		text  string
		final bool
	}{200: {"no access_token", false}, 307: {"307", true}, 400: {"400", true}, 401: {"invalid_client", true}, 429: {"429", false}, 503: {"503", false}} {
		_, err := firstMessage(t, mustParse(t, fmt.Sprintf("%s%s/%d?key=hunter2|sasl.oauthbearer.client.id=a|sasl.oauthbearer.client.secret=hunter2", oauthLogin, idp.URL, status)))
		if _, final := errors.AsType[*Error](err); err == nil || final != want.final || !strings.Contains(err.Error(), want.text) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("status %d: error = %v, want %+v", status, err, want)
		}
	}
}

func TestTokenIsRenewedEarlyAndOutlastsAnOutage(t *testing.T) {
	var requests atomic.Int32
	idp := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if n := requests.Add(1); n == 3 || n == 4 {
			w.WriteHeader(http.StatusBadGateway)
		} else {
			fmt.Fprintf(w, `{"access_token":"t%d","expires_in":100}`, n)
		}
	}))
	defer idp.Close()
	var now time.Time
	address, _ := url.Parse(idp.URL)
	e := &tokenEndpoint{url: address, secret: secret.New("s"), client: idp.Client(), now: func() time.Time { return now }, fetching: make(chan struct{}, 1)}
	for _, step := range []struct {
		second int64
		want   string
	}{{0, "t1"}, {79, "t1"}, {80, "t2"}, {160, "t2"}, {160, "t2"}, {180, ""}, {180, ""}, {181, "t5"}} {
		now = time.Unix(step.second, 0)
		if got, err := e.token(t.Context()); got != step.want || (err != nil) != (got == "") {
			t.Errorf("second %d: token = %q, %v, want %q", step.second, got, err, step.want)
		}
	}
	jwt := "h." + base64.RawURLEncoding.EncodeToString([]byte(`{"exp":1300}`)) + ".s"
	if got := tokenLife(jwt, "", time.Unix(1000, 0)); got != 300*time.Second {
		t.Errorf("life by the exp claim = %v, want 5m", got)
	}
}

func TestTokenFileIsReadForEachLogin(t *testing.T) {
	dir := t.TempDir()
	c := mustParse(t, oauthLogin+"file://"+testcert.WriteFile(dir, "token", []byte("old\n")))
	testcert.WriteFile(dir, "token", []byte("new \r\n"))
	if got, err := firstMessage(t, c); !strings.Contains(got, "Bearer new\x01") {
		t.Errorf("sends %q, %v, want the new token", got, err)
	}
}
