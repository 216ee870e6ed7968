package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const (
	adminUser = "admin"
	// password is that of every user.
	password = "planted-password"
	// closed is the outcome of a request after which the broker closed the connection unanswered.
	closed = "closed"
)

// conn is a connection to the broker under test.
type conn struct{ *rawclient.Client }

func dial(addr string) (conn, error) {
	client, err := rawclient.Dial(addr, rawclient.Options{Timeout: timeoutMillis * time.Millisecond})
	return conn{client}, err
}

// login returns a connection of a user.
func login(addr, user string) (conn, error) {
	c, err := dial(addr)
	if err != nil {
		return c, err
	}
	mechanism := withSCRAM(user, password)
	if user == adminUser {
		mechanism = withPlain(user, password) // Kafka's first user cannot be created through its API
	}
	outcome, err := logIn(mechanism)(c)
	if err == nil && outcome != "ok +SessionLifetimeMillis" {
		err = errors.New(outcome)
	}
	if err != nil {
		return c, errors.Join(fmt.Errorf("log in as %s: %w", user, err), c.Close())
	}
	return c, nil
}

// exchange sends a request. The response is nil if the broker closed the connection instead.
func (c conn) exchange(req kmsg.Request) (kmsg.Response, error) {
	if p, ok := req.(*kmsg.ProduceRequest); ok && p.Acks == 0 {
		if err := rawtest.SendOneWay(c.Client, req); err != nil {
			return nil, err
		}
		req = apiVersionsRequest() // shows whether the connection stays open
	}
	resp, err := rawclient.Roundtrip[kmsg.Response](c.Client, req)
	if isClosed(err) {
		return nil, nil
	}
	return resp, err
}

func isClosed(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

func handshake(version int16, mechanism string) kmsg.Request {
	return &kmsg.SASLHandshakeRequest{Version: version, Mechanism: mechanism}
}

func authenticate(message string) kmsg.Request {
	return &kmsg.SASLAuthenticateRequest{Version: 2, SASLAuthBytes: []byte(message)}
}

func withSCRAM(user, password string) sasl.Mechanism {
	return scram.Auth{User: user, Pass: password}.AsSha256Mechanism()
}

func withPlain(user, password string) sasl.Mechanism {
	return plain.Auth{User: user, Pass: password}.AsMechanism()
}

// action is a step of a login scenario. It returns its outcome.
type action func(c conn) (string, error)

func send(req kmsg.Request) action {
	return func(c conn) (string, error) {
		resp, err := c.exchange(req)
		if resp == nil {
			return closed, err
		}
		return summarize(resp, nil), nil
	}
}

// logIn runs a handshake and a mechanism's exchange. The outcome is "ok" or the first failure.
func logIn(mechanism sasl.Mechanism) action {
	return func(c conn) (string, error) {
		if outcome, err := send(handshake(1, mechanism.Name()))(c); outcome != "+SupportedMechanisms" {
			return "handshake " + outcome, err
		}
		session, message, err := mechanism.Authenticate(context.Background(), "")
		for round, done := 1, false; err == nil; round++ {
			var resp kmsg.Response
			if resp, err = c.exchange(authenticate(string(message))); resp == nil {
				return fmt.Sprintf("message %d %s", round, closed), err
			}
			challenge := resp.(*kmsg.SASLAuthenticateResponse)
			if challenge.ErrorCode != 0 {
				return fmt.Sprintf("message %d %s", round, summarize(resp, nil)), nil
			}
			if done, message, err = session.Challenge(challenge.SASLAuthBytes); done && err == nil {
				return "ok " + summarize(resp, nil), nil
			}
		}
		return "", err
	}
}

// sendBare sends a SASL message without a Kafka header, as clients do after SaslHandshake v0.
func sendBare(message string) action {
	return func(c conn) (string, error) {
		err := c.SendRaw(append(binary.BigEndian.AppendUint32(nil, uint32(len(message))), message...))
		if err == nil {
			_, err = c.ReceiveFrame()
		}
		if isClosed(err) {
			return closed, nil
		}
		return "ok", err
	}
}

// scenario is a sequence of actions on a new connection. A Metadata request follows, which shows
// whether the connection is then logged in.
type scenario struct {
	name    string
	actions []action
}

func scenarios() []scenario {
	const scram256 = "SCRAM-SHA-256"
	user, second := noRights.user(), describeOnly.user()
	valid := logIn(withSCRAM(user, password))
	plainMessage := "\x00" + adminUser + "\x00" + password
	start := func(mechanism string, messages ...string) []action {
		return append([]action{send(handshake(1, mechanism))}, each(messages, func(m string) action { return send(authenticate(m)) })...)
	}
	return []scenario{
		{"SCRAM", []action{valid}},
		{"SCRAM, wrong password", []action{logIn(withSCRAM(user, "wrong"))}},
		{"SCRAM, unknown user", []action{logIn(withSCRAM("missing", password))}},
		{"SCRAM, no credential for the mechanism", []action{logIn(scram.Auth{User: user, Pass: password}.AsSha512Mechanism())}},
		{"SCRAM, own authorization ID", []action{logIn(scram.Auth{Zid: user, User: user, Pass: password}.AsSha256Mechanism())}},
		{"SCRAM, other authorization ID", []action{logIn(scram.Auth{Zid: adminUser, User: user, Pass: password}.AsSha256Mechanism())}},
		{"SCRAM, delegation token", []action{logIn(scram.Auth{User: user, Pass: password, IsToken: true}.AsSha256Mechanism())}},
		{"SCRAM, empty message", start(scram256, "")},
		{"SCRAM, malformed message", start(scram256, "hello")},
		{"SCRAM, channel binding", start(scram256, "p=tls-unique,,n="+user+",r=nonce")},
		{"SCRAM, unfinished", start(scram256, "n,,n="+user+",r=nonce")},
		{"SCRAM, wrong nonce", start(scram256, "n,,n="+user+",r=nonce", "c=biws,r=other,p=AAAA")},
		{"PLAIN", start("PLAIN", plainMessage)},
		{"PLAIN, wrong password", []action{logIn(withPlain(adminUser, "wrong"))}},
		{"PLAIN, unknown user", []action{logIn(withPlain("missing", password))}},
		{"PLAIN, empty password", start("PLAIN", "\x00"+adminUser+"\x00")},
		{"PLAIN, malformed message", start("PLAIN", "hello")},
		{"PLAIN, own authorization ID", start("PLAIN", adminUser+plainMessage)},
		{"PLAIN, other authorization ID", start("PLAIN", user+plainMessage)},
		{"OAUTHBEARER, invalid token", start("OAUTHBEARER", "n,,\x01auth=Bearer a.b.c\x01\x01", "\x01")},
		{"OAUTHBEARER, malformed message", start("OAUTHBEARER", "hello")},
		{"handshake only", start("PLAIN")},
		{"handshake twice", append(start("PLAIN"), start("PLAIN")...)},
		{"unknown mechanism, then a known one", append(start("GSSAPI"), valid)},
		{"mechanism in lower case", start("plain")},
		{"ApiVersions first", []action{send(apiVersionsRequest()), valid}},
		{"ApiVersions twice", []action{send(apiVersionsRequest()), send(apiVersionsRequest()), valid}},
		{"ApiVersions after the handshake", append(start("PLAIN"), send(apiVersionsRequest()))},
		{"handshake v0", []action{send(handshake(0, "PLAIN")), sendBare(plainMessage)}},
		{"handshake v0, wrong password", []action{send(handshake(0, "PLAIN")), sendBare(plainMessage + "!")}},
		{"handshake v0, then SaslAuthenticate", []action{send(handshake(0, "PLAIN")), send(authenticate(plainMessage))}},
		{"message without a handshake", []action{sendBare(plainMessage)}},
		{"second attempt after a failure", []action{logIn(withSCRAM(user, "wrong")), valid}},
		{"SaslAuthenticate after the login", []action{valid, send(authenticate(plainMessage))}},
		{"re-authentication", []action{valid, valid}},
		{"re-authentication, wrong password", []action{valid, logIn(withSCRAM(user, "wrong"))}},
		{"re-authentication, other user", []action{valid, logIn(withSCRAM(second, password))}},
		{"re-authentication, other mechanism", []action{logIn(withPlain(adminUser, password)), valid}},
		{"re-authentication, unfinished", append([]action{valid}, start(scram256)...)},
	}
}

// play returns the outcomes of the scenario's actions, up to the close of the connection.
func (s scenario) play(addr string) (string, error) {
	c, err := dial(addr)
	if err != nil {
		return "", err
	}
	defer c.Close()
	var outcomes []string
	for _, act := range append(s.actions, send(&kmsg.MetadataRequest{Version: 13, Topics: []kmsg.MetadataRequestTopic{}})) {
		outcome, err := act(c)
		if err != nil {
			return "", fmt.Errorf("%s: %w", s.name, err)
		}
		if outcomes = append(outcomes, outcome); strings.HasSuffix(outcome, closed) {
			break
		}
	}
	return strings.Join(outcomes, "; "), nil
}
