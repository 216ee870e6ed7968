package broker_test

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
	"github.com/oncemq/oncemq/internal/testutil/testissuer"
)

// The HTTP port has no client certificates, so it must not become a way around them unasked.
func TestHTTPTakesNoLessThanAKafkaListener(t *testing.T) {
	t.Parallel()
	ca, issuer := testcert.NewCA(), testissuer.New(t)
	clientCA := ca.Write(t.TempDir(), "ca")

	// A port that takes tokens takes them as large as the Kafka port does, beyond its limit for headers.
	claims := testissuer.Claims("app", time.Now().Add(time.Hour))
	claims["padding"] = strings.Repeat("x", 23<<10)
	tokens := map[int]string{200: issuer.Sign(claims), 401: issuer.Token("app", time.Now().Add(time.Hour))}

	for _, c := range []struct {
		clientCA string
		httpAuth bool
		want     int
	}{{"", false, 200}, {clientCA, false, 401}, {clientCA, true, 200}} {
		l := broker.ListenerConfig{
			Name: broker.DefaultListener, TLS: serverFiles(t, ca), SASL: []string{"PLAIN", "OAUTHBEARER"}, OAuth: issuer.FileConfig(),
		}
		l.TLS.ClientCA = c.clientCA
		cfg := consoleConfig(t)
		cfg.Listeners, cfg.HTTPAuth = []broker.ListenerConfig{l}, c.httpAuth
		cfg.FirstAdmin = broker.FirstAdmin{Name: "admin", Password: secret.New("hunter2")}
		b := start(t, cfg)

		for _, credentials := range []string{"Basic YWRtaW46aHVudGVyMg==", "Bearer " + tokens[c.want]} {
			r, _ := http.NewRequestWithContext(t.Context(), "GET", "http://"+b.HTTPAddr()+"/v1/session", nil)
			r.Header.Set("Authorization", credentials)
			r.Close = true
			response, err := http.DefaultClient.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			response.Body.Close()
			if response.StatusCode != c.want {
				t.Errorf("%+v with %.6s: %s", c, credentials, response.Status)
			}
		}
	}
}
