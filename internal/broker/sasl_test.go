package broker_test

import (
	"bytes"
	"crypto/tls"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	franzoauth "github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	franzscram "github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/security/scram"
	"github.com/oncemq/oncemq/internal/server/sasl"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
	"github.com/oncemq/oncemq/internal/testutil/testissuer"
)

// recordedConn copies what it reads to a buffer.
type recordedConn struct {
	net.Conn
	received *bytes.Buffer
}

func (c recordedConn) Read(b []byte) (int, error) { return io.TeeReader(c.Conn, c.received).Read(b) }

// scrapeWith reads /metrics with a metrics token.
func scrapeWith(t *testing.T, b *broker.Broker, token string) []byte {
	t.Helper()
	r, _ := http.NewRequestWithContext(t.Context(), "GET", "http://"+b.HTTPAddr()+"/metrics", nil)
	r.Header.Set("Authorization", "Bearer "+token)
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()

	metrics, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return metrics
}

func TestSecretsAppearInNoLogMetricOrResponse(t *testing.T) {
	const password, wrong = "planted-password", "planted-mistake"
	var logs, responses bytes.Buffer
	cfg, ca, issuer := testConfig(t), testcert.NewCA(), testissuer.New(t)
	listener := broker.ListenerConfig{
		Name: broker.DefaultListener, SASL: []string{sasl.ScramSHA512, sasl.Plain, sasl.OAuthBearer}, OAuth: issuer.FileConfig(), PrincipalPrefix: "sso-",
	}
	listener.TLS.Cert, listener.TLS.Key = ca.Server("127.0.0.1").Write(t.TempDir(), "broker")
	cfg.Listeners, cfg.FirstAdmin = []broker.ListenerConfig{listener}, broker.FirstAdmin{Name: "admin", Password: secret.New(password)}
	cfg.Logger = slog.New(slog.NewTextHandler(&logs, &slog.HandlerOptions{Level: slog.LevelDebug}))
	cfg.MetricsToken = secret.New(password)
	b := start(t, cfg)
	connect := func() *kafkatest.Client {
		conn, err := tls.Dial("tcp", b.Addr(), ca.ClientConfig())
		if err != nil {
			t.Fatal(err)
		}
		c := kafkatest.NewClient(t, recordedConn{conn, &responses})
		t.Cleanup(c.Close)
		return c
	}

	admin, token := connect(), issuer.Token("app", time.Now().Add(time.Hour))
	admin.LogIn(franzscram.Auth{User: "admin", Pass: password}.AsSha512Mechanism())
	upsert := kafkatest.SetPassword("app", password, scram.SHA256)
	admin.AlterUsers(upsert)
	upsert.Upsertions[0].Iterations = 1
	kafkatest.RoundTrip(admin, upsert)
	kafkatest.RoundTrip(admin, &kmsg.DescribeUserSCRAMCredentialsRequest{})
	kafkatest.RoundTrip(admin, &kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeBroker, ResourceName: "1"}}})
	if code := connect().LogIn(plain.Auth{User: "app", Pass: password}.AsMechanism()).ErrorCode; code != 0 {
		t.Errorf("PLAIN: code = %d, want 0", code)
	}
	if resp := connect().LogIn(franzoauth.Auth{Token: token}.AsMechanism()); resp.ErrorCode != 0 || resp.SessionLifetimeMillis <= 0 || resp.SessionLifetimeMillis > 3_600_000 {
		t.Errorf("OAUTHBEARER: %+v, want a session that ends with the token", resp)
	}
	for _, attempt := range [][2]string{
		{sasl.Plain, "\x00admin\x00" + wrong}, {sasl.Plain, password}, {sasl.ScramSHA512, "\x00admin\x00" + password},
		{sasl.OAuthBearer, "n,,\x01auth=Bearer " + wrong + token + "\x01\x01"},
	} {
		c := connect()
		c.Handshake(attempt[0])
		if resp := c.Authenticate([]byte(attempt[1])); resp.ErrorCode != 58 && c.Authenticate([]byte{1}).ErrorCode != 58 {
			t.Errorf("%s: a wrong message was not rejected", attempt[0])
		}
	}
	metrics := scrapeWith(t, b, password)
	secrets := [][]byte{[]byte(password), []byte(wrong), []byte(token[strings.LastIndex(token, ".")+1:]), upsert.Upsertions[0].SaltedPassword}
	for _, user := range b.Node().Topics().Users().All() {
		for _, c := range user.Credentials {
			secrets = append(secrets, c.StoredKey, c.ServerKey)
		}
	}
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}

	all := fmt.Sprintf("%s%s%s%+v", &logs, metrics, &responses, cfg.FirstAdmin)
	for _, want := range []string{"authentication failed", `oncemq_logins_total{result="ok"} 3`, `oncemq_logins_total{result="failed"} 4`, "sasl.enabled.mechanisms"} {
		if !strings.Contains(all, want) {
			t.Errorf("output does not contain %q", want)
		}
	}
	for _, s := range secrets {
		for _, form := range []string{string(s), hex.EncodeToString(s), base64.RawStdEncoding.EncodeToString(s), strings.Trim(fmt.Sprint(s), "[]")} {
			if strings.Contains(all, form) {
				t.Errorf("output contains the secret %q", form)
			}
		}
	}
}
