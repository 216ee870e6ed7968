package producer

import (
	"context"
	"crypto/tls"
	"crypto/x509/pkix"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/security/certfile"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
	"github.com/oncemq/oncemq/internal/testutil/testissuer"
)

// noTimeouts makes a test hang unless the producer fails a record without waiting for a timeout.
const noTimeouts = "max.block.ms=9999999;delivery.timeout.ms=9999999;linger.ms=0;retry.backoff.ms=10;"

func sendOne(t *testing.T, p *Producer) error {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, err := p.Send(ctx, Record{Topic: "t", Value: []byte("v")})
	if ctx.Err() != nil {
		t.Errorf("the send waits for a timeout: %v", err)
	}
	return err
}

func TestSecureConnectionsAndTheirMistakes(t *testing.T) {
	t.Parallel()
	dir, ca := t.TempDir(), testcert.NewCA()
	client := ca.Client(pkix.Name{CommonName: "app"})
	files := certfile.Files{}
	files.Cert, files.Key = ca.Server().Write(dir, "server")
	mutual := files
	mutual.ClientCA = ca.Write(dir, "ca")
	issuer := testissuer.New(t)
	const loopback = "127.0.0.1:0"
	b := brokertest.Start(t, 1, brokertest.Settings("auto.create.topics.enable=true"), func(_ int, cfg *broker.Config) {
		cfg.Listeners = []broker.ListenerConfig{
			{Name: "login", Listen: loopback, TLS: files, SASL: []string{"SCRAM-SHA-512", "PLAIN"}},
			{Name: "token", Listen: loopback, TLS: files, SASL: []string{"OAUTHBEARER"}, OAuth: issuer.FileConfig()},
			{Name: "mutual", Listen: loopback, TLS: mutual},
		}
	}).Broker(1)
	plaintext, err := kadm.NewOptClient(kgo.SeedBrokers(b.Addr()))
	if err != nil {
		t.Fatal(err)
	}
	defer plaintext.Close()
	user := kadm.UpsertSCRAM{User: "admin", Mechanism: kadm.ScramSha512, Iterations: 4096, Password: "hunter2"}
	if created, err := plaintext.AlterUserSCRAMs(t.Context(), nil, []kadm.UpsertSCRAM{user}); err != nil || !created.Ok() {
		t.Fatalf("create a user: %v, %v", err, created.Error())
	}
	const admin = "sasl.mechanism=SCRAM-SHA-512;sasl.username=admin;sasl.password=hunter2"
	trust, withTLS := "ssl.ca.location="+mutual.ClientCA+";", WithTLS(ca.ClientConfig())
	token := func(life time.Duration) string {
		path := testcert.WriteFile(dir, life.String(), []byte(issuer.Token("app", time.Now().Add(life))))
		return "security.protocol=SASL_SSL;sasl.mechanism=OAUTHBEARER;" + trust + "sasl.oauthbearer.token.endpoint.url=file://" + path
	}
	for _, x := range []struct {
		listener, properties string
		options              []Option
		want                 string // in an ErrAuthentication
	}{
		{"login", "security.protocol=SASL_SSL;" + trust + admin, nil, ""},
		{"login", "", []Option{withTLS, WithPassword(Plain, "admin", "hunter2")}, ""},
		{"mutual", "", []Option{WithTLS(ca.ClientConfig(client))}, ""},
		{"login", "", []Option{withTLS, WithPassword(SCRAMSHA512, "admin", "hunter22")}, `login as "admin" with SCRAM-SHA-512 failed`},
		{"login", "", []Option{withTLS, WithPassword(SCRAMSHA256, "admin", "hunter2")}, "does not offer the mechanism SCRAM-SHA-256"},
		{"login", "", []Option{withTLS}, "requires a login with"},
		{"login", "", nil, "requires TLS"},
		{"token", token(time.Hour), nil, ""},
		{"token", token(-time.Hour), nil, "rejected the OAuth token"},
		{"login", "", []Option{WithTLS(testcert.NewCA().ClientConfig())}, "unknown CA"},
		{"mutual", "", []Option{withTLS}, "requires a client certificate"},
		{"mutual", "", []Option{WithTLS(ca.ClientConfig(client)), WithPassword(Plain, "admin", "hunter2")}, "takes no login"},
		{"default", "security.protocol=SASL_SSL;" + trust + admin, nil, "does not use TLS"},
	} {
		err := sendOne(t, open(t, b.ListenerAddr(x.listener), noTimeouts+x.properties, x.options...))
		if (err == nil) != (x.want == "") || err != nil && (!errors.Is(err, ErrAuthentication) || !errors.Is(err, ErrNotStored) ||
			!strings.Contains(err.Error(), x.want) || strings.Contains(err.Error(), "hunter2")) {
			t.Errorf("%s listener: error = %v, want %q", x.listener, err, x.want)
		}
		_, err = open(t, b.ListenerAddr(x.listener), noTimeouts+x.properties, x.options...).LookupKey(t.Context(), "absent", "a")
		if errors.Is(err, ErrAuthentication) != (x.want != "") || !strings.Contains(err.Error(), x.want) {
			t.Errorf("%s listener: lookup error = %v, want %q", x.listener, err, x.want)
		}
	}
	// One bootstrap broker that refuses the client does not keep it from the others.
	both := b.ListenerAddr("mutual") + "," + b.ListenerAddr("default") + "," + b.ListenerAddr("login")
	if err := sendOne(t, open(t, both, noTimeouts, WithTLS(ca.ClientConfig(client)))); err != nil {
		t.Errorf("with two unfit bootstrap brokers: %v", err)
	}
}

// startSecureScripted returns a producer that re-authenticates before every request.
func startSecureScripted(t *testing.T, login Option) (*scriptedBroker, *Producer) {
	ca := testcert.NewCA()
	b := startScriptedTLS(t, &tls.Config{Certificates: []tls.Certificate{ca.Server().Certificate()}})
	return b, open(t, b.addr(), noTimeouts, WithTLS(ca.ClientConfig()), login)
}

// sendScripted sends a record, and passes each of its attempts to the next of answers.
func sendScripted(t *testing.T, b *scriptedBroker, p *Producer, answers ...func(attempt)) error {
	t.Helper()
	result := make(chan error, 1)
	go func() { result <- sendOne(t, p) }()
	for _, answer := range answers {
		select {
		case a := <-b.attempts:
			answer(a)
		case err := <-result:
			t.Fatalf("the send ended before its last attempt: %v", err)
		}
	}
	return <-result
}

func TestOutcomesStayTrueUnderTLSAndReauthentication(t *testing.T) {
	t.Parallel()
	b, p := startSecureScripted(t, WithPassword(Plain, "app", "hunter2"))
	var unanswered attempt
	store := func(a attempt) { a.respond(nil) }
	deny := func(a attempt) { a.respond(kerr.TopicAuthorizationFailed) }
	lose := func(a attempt) { unanswered = a; a.conn.Close() }
	if err := sendScripted(t, b, p, store); err != nil {
		t.Fatal(err)
	}
	before := b.logins.Load()
	err := sendScripted(t, b, p, deny)
	if !errors.Is(err, ErrNotStored) || !errors.Is(err, ErrAuthorization) || !strings.Contains(err.Error(), "`oncemq acl allow User:app --produce --topic t`") {
		t.Errorf("denied first attempt: error = %v", err)
	}
	if b.logins.Load() == before {
		t.Error("the producer did not re-authenticate")
	}
	if err := sendScripted(t, b, p, lose, deny); !errors.Is(err, ErrInDoubt) || !errors.Is(err, ErrAuthorization) {
		t.Errorf("denied retry: error = %v, want it in doubt", err)
	}
	err = sendScripted(t, b, p, func(a attempt) {
		if a.ProducerID == unanswered.ProducerID && a.ProducerEpoch == unanswered.ProducerEpoch && a.FirstSequence == unanswered.FirstSequence {
			t.Error("a new record has the identity of a batch that may be stored, so it would be dropped as a duplicate")
		}
		store(a)
	})
	if err != nil {
		t.Errorf("after access is back: %v", err)
	}
	if err := sendScripted(t, b, p, func(a attempt) { b.refusing.Store(true); lose(a) }); !errors.Is(err, ErrInDoubt) || !errors.Is(err, ErrAuthentication) {
		t.Errorf("retry without a valid password: error = %v, want it in doubt", err)
	}
	if err := sendScripted(t, b, p); !errors.Is(err, ErrNotStored) || !errors.Is(err, ErrAuthentication) {
		t.Errorf("new record without a valid password: error = %v, want it not stored", err)
	}
	b.refusing.Store(false)
	// A rejection from before the change may still be in flight.
	go func() { store(<-b.attempts) }()
	for err = sendOne(t, p); errors.Is(err, ErrAuthentication); err = sendOne(t, p) {
	}
	if err != nil {
		t.Errorf("after the password is valid again: %v", err)
	}
}

func TestTokenOutageIsRetried(t *testing.T) {
	t.Parallel()
	var failures atomic.Int32
	b, p := startSecureScripted(t, WithToken(func(context.Context) (string, error) {
		if failures.Add(-1) >= 0 {
			return "", errors.New("the identity provider is down")
		}
		return "token", nil
	}))
	for range 2 { // before and after the topic is known
		failures.Store(6)
		if err := sendScripted(t, b, p, func(a attempt) { a.respond(nil) }); err != nil {
			t.Fatal(err)
		}
	}
}

func TestInvalidSecurityOptions(t *testing.T) {
	for given, option := range map[string]Option{
		"security.protocol=PLAINTEXT": WithTLS(nil), "security.protocol=SSL": WithPassword(Plain, "a", "hunter2"),
		"sasl.password=hunter2": WithPassword(Plain, "a", "b"), "security.protocol=SSL;sasl.password=hunter2": {},
		"acks=all": WithPassword("hunter2", "a", "b"), "acks=-1": WithPassword(Plain, "a", ""), "": WithToken(nil),
	} {
		_, err := New(properties(noBroker, given), option)
		if _, ok := errors.AsType[*ConfigError](err); !ok || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: error = %v, want a ConfigError", given, err)
		}
	}
}
