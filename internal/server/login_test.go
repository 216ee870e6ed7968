package server_test

import (
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	franz "github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	franzscram "github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/security/audit"
	"github.com/oncemq/oncemq/internal/security/scram"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/server/sasl"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

// credentials are those of the password "right".
var credentials = sync.OnceValue(func() (all []scram.Credential) {
	for _, m := range scram.Mechanisms {
		all = append(all, scram.FromPassword(m, secret.New("right"), bytes.Repeat([]byte{byte(m)}, scram.SaltBytes)))
	}
	return all
})

func passwordMechanisms(user, password string) []franz.Mechanism {
	auth := franzscram.Auth{User: user, Pass: password}
	return []franz.Mechanism{auth.AsSha256Mechanism(), auth.AsSha512Mechanism(), plain.Auth{User: user, Pass: password}.AsMechanism()}
}

// as returns the cheapest way to log in with the right password.
func as(user string) franz.Mechanism { return plain.Auth{User: user, Pass: "right"}.AsMechanism() }

// saslServer is a server with a SASL listener, the topic t and the users alice and bob.
type saslServer struct {
	*servertest.Harness
	t        *testing.T
	listener *request.Listener
	clients  []*kafkatest.Client
	users    byte // created so far

	mu     sync.Mutex
	events []string
}

func runSASL(t *testing.T, config server.Config, f func(*testing.T, *saslServer)) {
	synctest.Test(t, func(t *testing.T) {
		s := &saslServer{t: t, listener: &request.Listener{Name: request.DefaultListener, SASL: []string{sasl.ScramSHA256, sasl.ScramSHA512, sasl.Plain}}}
		config.Audit = func(e audit.Event) {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.events = append(s.events, strings.TrimSpace(fmt.Sprintln(e.Kind, e.Principal, e.Action, e.Result, e.Detail)))
		}
		node, pipes := fakenode.New(), memnet.NewListener()
		node.AddTopic("t", 1)
		if err := node.Finalize(t.Context(), nil); err != nil {
			t.Fatal(err)
		}
		s.Harness = servertest.StartOn(t, config, node, server.Endpoint{Listener: pipes, Config: s.listener})
		s.Listener = pipes
		s.createUser("alice")
		s.createUser("bob")
		defer func() {
			for _, c := range s.clients {
				c.Close()
			}
			s.Stop()
		}()
		f(t, s)
	})
}

func (s *saslServer) createUser(name string) {
	s.users++
	s.change(&metadata.AlterUser{Name: name, Set: credentials(), NewID: metadata.ID{s.users}, DecoyKey: metadata.ID{s.users}})
}

func (s *saslServer) change(c *metadata.AlterUser) {
	if err := s.Node.Execute(s.t.Context(), c); err != nil {
		s.t.Error(err)
	}
}

func (s *saslServer) setRefresh(refresh func() error) {
	s.Node.Mu.Lock()
	defer s.Node.Mu.Unlock()
	s.Node.RefreshFunc = refresh
}

// connFrom is a pipe with a remote address.
type connFrom struct {
	net.Conn
	ip string
}

func (c connFrom) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(c.ip)} }

func (s *saslServer) dialFrom(ip string) net.Conn {
	here, there := net.Pipe()
	s.Listener.Deliver(connFrom{there, ip})
	return here
}

// connectFrom returns a client that is closed at the end of the test.
func (s *saslServer) connectFrom(ip string) *kafkatest.Client {
	s.clients = append(s.clients, kafkatest.NewClient(s.t, s.dialFrom(ip)))
	return s.clients[len(s.clients)-1]
}

func (s *saslServer) connect() *kafkatest.Client { return s.connectFrom("192.0.2.1") }

func (s *saslServer) logIn(m franz.Mechanism) *kafkatest.Client {
	s.t.Helper()
	c := s.connect()
	if resp := c.LogIn(m); resp.ErrorCode != 0 {
		s.t.Fatalf("%s: code %d: %s", m.Name(), resp.ErrorCode, *resp.ErrorMessage)
	}
	return c
}

// wantEvents checks and clears the audit events.
func (s *saslServer) wantEvents(want ...string) {
	s.t.Helper()
	synctest.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Equal(s.events, want) {
		s.t.Errorf("audit events = %q, want %q", s.events, want)
	}
	s.events = nil
}

func (s *saslServer) wantLog(words ...string) {
	s.t.Helper()
	synctest.Wait()
	s.WantLog(words...)
}

func TestLogin(t *testing.T) {
	runSASL(t, server.Config{}, func(t *testing.T, s *saslServer) {
		s.Node.SetTransactions(true)
		for _, m := range passwordMechanisms("alice", "right") {
			c := s.connect()
			if resp := kafkatest.Ask[*kmsg.ApiVersionsResponse](c, &kmsg.ApiVersionsRequest{}); len(resp.ApiKeys) != len(server.ServedKeys()) {
				t.Errorf("ApiVersions before the login lists %d APIs", len(resp.ApiKeys))
			}
			if resp := c.LogIn(m); resp.ErrorCode != 0 || resp.SessionLifetimeMillis != 0 {
				t.Fatalf("%s: %+v, want a session without an end", m.Name(), resp)
			}
			<-time.After(time.Minute) // the limit of the login no longer applies
			c.WantOpen()
			s.wantEvents("login User:alice " + m.Name() + " ok")
			wantNoLoginInProgress(c)
		}
		s.WantNoLog()
	})
}

func wantNoLoginInProgress(c *kafkatest.Client) {
	c.T.Helper()
	handshake := kafkatest.Ask[*kmsg.SASLHandshakeResponse](c, &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: sasl.Plain})
	if code := c.Authenticate([]byte("\x00alice\x00right")).ErrorCode; handshake.ErrorCode != 34 || code != 34 {
		c.T.Errorf("codes = %d and %d, want ILLEGAL_SASL_STATE", handshake.ErrorCode, code)
	}
	c.WantOpen()
}

func TestLoginOnListenerWithoutSASL(t *testing.T) {
	servertest.Run(t, server.Config{}, fakenode.New(), func(_ *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
		wantNoLoginInProgress(c)
	})
}

func TestUnknownUserLooksLikeWrongPassword(t *testing.T) {
	runSASL(t, server.Config{}, func(t *testing.T, s *saslServer) {
		fail := func(m franz.Mechanism) string {
			c, start := s.connect(), time.Now()
			resp := c.LogIn(m)
			if took := time.Since(start); resp.ErrorCode != 58 || took != sasl.FailureDelay || len(resp.SASLAuthBytes) > 0 {
				t.Fatalf("%s: %+v after %v, want code 58 after 100ms", m.Name(), resp, took)
			}
			c.WantClosed()
			return *resp.ErrorMessage
		}
		for i, m := range passwordMechanisms("alice", "wrong") {
			if known, unknown := fail(m), fail(passwordMechanisms("eve", "right")[i]); known != unknown {
				t.Errorf("messages differ: %q and %q", known, unknown)
			}
			s.wantEvents("login User:alice "+m.Name()+" wrong password", "login User:eve "+m.Name()+" unknown user")
		}
		s.wantLog("authentication failed", "User:alice", "wrong password", "192.0.2.1")

		salt := func(user string) string {
			c := s.connect()
			c.Handshake(sasl.ScramSHA256)
			_, salt, _ := strings.Cut(string(c.Authenticate([]byte("n,,n="+user+",r=x")).SASLAuthBytes), ",s=")
			return salt
		}
		first := salt("eve")
		s.createUser("carol")
		if again, real := salt("eve"), salt("alice"); first != again || first == salt("mallory") || len(first) != len(real) {
			t.Errorf("salts of an unknown user are %s and %s, of a real one %s", first, again, real)
		}
	})
}

func TestReplayedLoginFails(t *testing.T) {
	runSASL(t, server.Config{}, func(t *testing.T, s *saslServer) {
		session, first, _ := passwordMechanisms("alice", "right")[0].Authenticate(t.Context(), "")
		var final []byte
		for _, want := range []int16{0, 58} {
			c := s.connect()
			c.Handshake(sasl.ScramSHA256)
			if challenge := c.Authenticate(first).SASLAuthBytes; final == nil {
				_, final, _ = session.Challenge(challenge)
			}
			if code := c.Authenticate(final).ErrorCode; code != want {
				t.Errorf("code = %d, want %d", code, want)
			}
		}
		s.wantLog("another exchange")
	})
}

func TestHandshakeV0UsesRawFrames(t *testing.T) {
	runSASL(t, server.Config{}, func(t *testing.T, s *saslServer) {
		for _, password := range []string{"right", "wrong"} {
			for _, m := range passwordMechanisms("alice", password) {
				c := s.connect()
				kafkatest.RoundTrip(c, &kmsg.SASLHandshakeRequest{Mechanism: m.Name()})
				session, message, err := m.Authenticate(t.Context(), "")
				for done := false; !done && err == nil; {
					c.Raw <- append(binary.BigEndian.AppendUint32(nil, uint32(len(message))), message...)
					if message, err = c.ReceiveFrame(); err == nil {
						done, message, err = session.Challenge(message)
					}
				}
				if (err == nil) != (password == "right") {
					t.Errorf("%s with the %s password: error = %v", m.Name(), password, err)
				} else if err == nil {
					c.WantOpen()
				}
			}
		}
	})
}

func TestUnsupportedMechanism(t *testing.T) {
	runSASL(t, server.Config{}, func(t *testing.T, s *saslServer) {
		c := s.connect()
		resp := kafkatest.Ask[*kmsg.SASLHandshakeResponse](c, &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: sasl.OAuthBearer})
		if resp.ErrorCode != 33 || !slices.Equal(resp.SupportedMechanisms, s.listener.SASL) {
			t.Errorf("response = %+v, want code 33 and the listener's mechanisms", resp)
		}
		c.WantClosed()
		s.wantLog("authentication failed", "OAUTHBEARER")
		for _, length := range []int{21, 65, 1000} {
			resp := kafkatest.Ask[*kmsg.SASLHandshakeResponse](s.connect(), &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: strings.Repeat("x", length)})
			if resp.ErrorCode != 33 {
				t.Errorf("a mechanism of %d bytes: code = %d, want 33", length, resp.ErrorCode)
			}
		}
	})
}

func TestRequestsBeforeLoginAreNotExecuted(t *testing.T) {
	runSASL(t, server.Config{}, func(t *testing.T, s *saslServer) {
		for _, key := range server.ServedKeys() {
			if req := kmsg.RequestForKey(int16(key)); key != wire.KeyApiVersions && key != wire.KeySaslHandshake {
				c := s.connect()
				c.Send(req)
				c.WantClosed()
			}
		}
		s.wantLog("without a valid login", "Produce", "SASL_SSL or SASL_PLAINTEXT")

		c := s.connect()
		c.Handshake(sasl.Plain)
		create := kafkatest.CreateTopics(7, func(topic *kmsg.CreateTopicsRequestTopic) { topic.Topic = "new" })
		if code := kafkatest.Ask[*kmsg.CreateTopicsResponse](c, create).Topics[0].ErrorCode; code != 34 {
			t.Errorf("CreateTopics during the exchange: code = %d, want 34", code)
		}
		c.WantClosed()
		c = s.connect()
		c.Handshake(sasl.Plain)
		c.Send(kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, "x")))
		c.WantClosed()
		if topics, next := len(s.Node.Topics().All()), s.Node.At("t", 0).Status().NextOffset; topics != 1 || next != 0 {
			t.Errorf("%d topics and %d records, want 1 and 0", topics, next)
		}
	})
}

func TestLoginFrameLimit(t *testing.T) {
	runSASL(t, server.Config{}, func(t *testing.T, s *saslServer) {
		start := time.Now()
		c := s.connect()
		c.Raw <- []byte{0, 1, 0, 1, 0, 17, 0, 1, 0, 0, 0, 1} // only the head
		c.WantClosed()
		s.wantLog("65537 is above the limit")
		c = s.connect()
		kafkatest.RoundTrip(c, &kmsg.SASLHandshakeRequest{Mechanism: sasl.Plain})
		c.Raw <- []byte{0xff, 0xff, 0xff, 0xff}
		if c.WantClosed(); time.Since(start) > 0 {
			t.Error("server waited for a frame above the limit")
		}

		c = s.connect()
		c.Handshake(sasl.Plain)
		frame := kafkatest.Frame(&kmsg.SASLAuthenticateRequest{SASLAuthBytes: make([]byte, 65000)}, 2)
		c.Raw <- frame[:len(frame)-1]
		if synctest.Wait(); server.ReservedBytes(s.Server) > 0 {
			t.Errorf("a login holds %d bytes of the budgets", server.ReservedBytes(s.Server))
		}
	})
}

func TestLoginTimeout(t *testing.T) {
	runSASL(t, server.Config{}, func(t *testing.T, s *saslServer) {
		silent, talking, start := s.connect(), s.connect(), time.Now()
		for range 3 {
			<-time.After(3 * time.Second)
			kafkatest.RoundTrip(talking, &kmsg.ApiVersionsRequest{})
		}
		silent.WantClosed()
		if talking.WantClosed(); time.Since(start) != 10*time.Second {
			t.Errorf("closed after %v, want 10s", time.Since(start))
		}
		s.wantLog("did not authenticate within 10s")
	})
}

func TestBusiestNetworkIsEvictedFirst(t *testing.T) {
	runSASL(t, server.Config{PendingLoginsMax: 3}, func(_ *testing.T, s *saslServer) {
		var clients []*kafkatest.Client
		for _, ip := range []string{"2001:db8:1::1", "2001:db8:2::1", "2001:db8:2::2", "192.0.2.1", "192.0.2.2"} {
			clients = append(clients, s.connectFrom(ip))
			clients[len(clients)-1].Handshake(sasl.Plain)
			if len(clients) == 4 {
				clients[1].WantClosed()
			}
		}
		clients[0].WantClosed() // the oldest among equals
		clients[2].Authenticate([]byte("\x00bob\x00right"))
		clients[2].WantOpen()
	})
}

func TestTLSHandshakeIsAPendingLogin(t *testing.T) {
	runSASL(t, server.Config{PendingLoginsMax: 1, MaxConnections: 1}, func(t *testing.T, s *saslServer) {
		ca := testcert.NewCA()
		s.listener.SASL, s.listener.TLS = nil, &tls.Config{Certificates: []tls.Certificate{ca.Server("broker").Certificate()}, SessionTicketsDisabled: true}
		evicted, silent, start := s.connect(), s.connect(), time.Now()
		evicted.WantClosed()
		s.wantLog("too many connections have not authenticated")
		if silent.WantClosed(); time.Since(start) != 10*time.Second {
			t.Errorf("closed after %v, want 10s", time.Since(start))
		}
		s.wantLog("did not authenticate")

		conn := s.dialFrom("192.0.2.1")
		c := kafkatest.NewClient(t, tls.Client(conn, &tls.Config{InsecureSkipVerify: true}))
		defer c.Close()
		defer conn.Close()
		c.WantOpen()
		<-time.After(time.Minute)
		c.WantOpen()
	})
}

// No stream of bytes gets a client in without the password, or keeps its connection open.
func FuzzLogin(f *testing.F) {
	for _, mechanism := range []string{sasl.Plain, sasl.ScramSHA256} {
		for version := range int16(2) {
			f.Add(slices.Concat(kafkatest.Frame(&kmsg.ApiVersionsRequest{Version: 3}, 1),
				kafkatest.Frame(&kmsg.SASLHandshakeRequest{Version: version, Mechanism: mechanism}, 2),
				kafkatest.Frame(&kmsg.SASLAuthenticateRequest{Version: 2, SASLAuthBytes: []byte("n,,n=alice,r=x")}, 3),
				kafkatest.Frame(kafkatest.CreateTopics(7, nil), 4)))
		}
	}
	f.Fuzz(func(t *testing.T, stream []byte) {
		runSASL(t, server.Config{}, func(t *testing.T, s *saslServer) {
			c, start := s.connect(), time.Now()
			c.Raw <- stream
			_, _ = io.Copy(io.Discard, c.Conn)
			if !bytes.Contains(stream, []byte("right")) && (time.Since(start) > 10*time.Second || len(s.Node.Topics().All()) > 1) {
				t.Errorf("connection was open for %v, and there are %d topics", time.Since(start), len(s.Node.Topics().All()))
			}
		})
	})
}

func TestMaxConnectionsCountsAuthenticatedClients(t *testing.T) {
	runSASL(t, server.Config{MaxConnections: 1}, func(_ *testing.T, s *saslServer) {
		late := s.connect()
		first := s.logIn(as("alice"))
		late.Handshake(sasl.Plain)
		late.Send(&kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("\x00bob\x00right")})
		late.WantClosed()
		s.connect().WantClosed()
		s.wantLog("request rejected", "claimant=User:bob largest_holder=User:alice", "raise max.connections")
		first.Close()
		synctest.Wait()
		s.logIn(as("bob")).WantOpen()
	})
}

func TestLoginWithStaleMetadata(t *testing.T) {
	runSASL(t, server.Config{}, func(t *testing.T, s *saslServer) {
		s.setRefresh(func() error { s.createUser("carol"); s.setRefresh(nil); return nil })
		s.logIn(passwordMechanisms("carol", "right")[0])

		errNoQuorum := errors.New("no quorum")
		try := func(user string) *kafkatest.Client {
			c := s.connect()
			c.Handshake(sasl.Plain)
			c.Send(&kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("\x00" + user + "\x00right")})
			return c
		}
		s.setRefresh(func() error { return errNoQuorum })
		s.logIn(as("alice")).WantOpen()
		try("dave").WantClosed() // without an error code, which would be final
		s.wantLog("cannot confirm the credentials", "no quorum")

		// The metadata leader is back after the lookup, with the user and without.
		s.setRefresh(func() error {
			s.setRefresh(func() error { s.createUser("dave"); s.setRefresh(nil); return nil })
			return errNoQuorum
		})
		try("dave").WantClosed()
		s.logIn(as("dave"))
		s.setRefresh(func() error { s.setRefresh(nil); return errNoQuorum })
		if code := try("eve").Receive().(*kmsg.SASLAuthenticateResponse).ErrorCode; code != 58 {
			t.Errorf("code = %d, want 58", code)
		}
	})
}

func TestDeletedUserIsDisconnected(t *testing.T) {
	runSASL(t, server.Config{}, func(t *testing.T, s *saslServer) {
		idle, polling, other, inProgress := s.logIn(as("alice")), s.logIn(as("alice")), s.logIn(as("bob")), s.connect()
		fetch := kafkatest.Fetch(12, 0)
		fetch.MinBytes, fetch.MaxWaitMillis = 1, 60_000
		polling.Send(fetch)
		session, first, _ := passwordMechanisms("alice", "right")[0].Authenticate(t.Context(), "")
		inProgress.Handshake(sasl.ScramSHA256)
		_, final, _ := session.Challenge(inProgress.Authenticate(first).SASLAuthBytes)

		s.change(&metadata.AlterUser{Name: "bob", Delete: []scram.Mechanism{scram.SHA256}})
		s.change(&metadata.AlterUser{Name: "alice", Delete: scram.Mechanisms[:]})
		s.createUser("alice")
		recreated, start := s.logIn(as("alice")), time.Now()
		inProgress.Send(&kmsg.SASLAuthenticateRequest{SASLAuthBytes: final})
		inProgress.WantClosed()
		s.wantLog("user changed during the login")
		idle.WantClosed()
		if polling.WantClosed(); time.Since(start) > 500*time.Millisecond {
			t.Errorf("closed after %v", time.Since(start))
		}
		s.wantLog("user was deleted", "User:alice")
		<-time.After(time.Second)
		other.WantOpen()
		recreated.WantOpen()
	})
}

func TestReauthentication(t *testing.T) {
	runSASL(t, server.Config{ReauthenticationMax: time.Minute}, func(t *testing.T, s *saslServer) {
		c := s.logIn(as("alice"))
		for _, pause := range []time.Duration{50 * time.Second, 2 * time.Minute} { // an idle client is late
			<-time.After(pause)
			if resp := c.LogIn(as("alice")); resp.ErrorCode != 0 || resp.SessionLifetimeMillis != 60_000 {
				t.Fatalf("re-authentication: %+v, want a session of 60 s", resp)
			}
			<-time.After(time.Minute)
			c.WantOpen()
		}
		s.WantNoLog()
		s.wantEvents("login User:alice PLAIN ok", "login User:alice PLAIN ok re-authentication", "login User:alice PLAIN ok re-authentication")
		for _, m := range []franz.Mechanism{as("bob"), passwordMechanisms("alice", "right")[0], passwordMechanisms("alice", "wrong")[2]} {
			c := s.logIn(as("alice"))
			if code := c.LogIn(m).ErrorCode; code != 58 {
				t.Errorf("code = %d, want 58", code)
			}
			c.WantClosed()
		}
		s.wantLog("must not change the principal")
	})
}

func TestFetchDoesNotWaitBeyondItsSession(t *testing.T) {
	runSASL(t, server.Config{ReauthenticationMax: time.Second}, func(t *testing.T, s *saslServer) {
		c, start := s.logIn(as("alice")), time.Now()
		if kafkatest.RoundTrip(c, longPoll(kafkatest.Fetch(12, 0))); time.Since(start) != time.Second {
			t.Errorf("the fetch waited for %v, want the session's 1 s", time.Since(start))
		}
		if code := c.LogIn(as("alice")).ErrorCode; code != 0 {
			t.Errorf("re-authentication: code %d", code)
		}
	})
}

func TestProduceRequestsInFlightOutliveTheirSession(t *testing.T) {
	runSASL(t, server.Config{ReauthenticationMax: time.Second}, func(t *testing.T, s *saslServer) {
		c, p := s.logIn(as("alice")), s.Node.At("t", 0)
		produce := kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, "x"))
		wantStored := func(offset int64) {
			t.Helper()
			if got := c.Receive().(*kmsg.ProduceResponse).Topics[0].Partitions[0]; got.ErrorCode != 0 || got.BaseOffset != offset {
				t.Fatalf("result = %+v, want offset %d", got, offset)
			}
		}
		p.Hold()
		c.Send(produce, &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: sasl.Plain})
		<-time.After(2 * time.Second)
		p.Finish(1)
		wantStored(0)
		c.Receive()
		c.Authenticate([]byte("\x00alice\x00right"))

		c.Send(produce)
		<-time.After(2 * time.Second)
		c.Send(produce)
		synctest.Wait()
		p.Finish(1)
		wantStored(1)
		c.WantClosed()
		if s.wantLog("session expired"); len(p.Pending) > 0 {
			t.Error("a request after the expiry was executed")
		}
	})
}
