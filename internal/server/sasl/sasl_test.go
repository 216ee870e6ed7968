package sasl

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	franz "github.com/twmb/franz-go/pkg/sasl/oauth"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security/oauth"
	"github.com/oncemq/oncemq/internal/security/scram"
	"github.com/oncemq/oncemq/internal/testutil/testissuer"
)

// cluster has no users. If it is hung, Refresh waits as long as a node's does.
type cluster struct{ hung bool }

func (cluster) Topics() *metadata.View { return metadata.New().View() }

func (c cluster) Refresh(ctx context.Context) error {
	if !c.hung {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	<-ctx.Done()
	return ctx.Err()
}

// script is a client that sends fixed messages and then hangs up.
type script struct {
	messages, challenges []string
}

func (s *script) Receive() ([]byte, error) {
	if len(s.messages) == 0 {
		return nil, io.EOF
	}
	message := s.messages[0]
	s.messages = s.messages[1:]
	return []byte(message), nil
}

func (s *script) Send(challenge []byte) error {
	s.challenges = append(s.challenges, string(challenge))
	return nil
}

func newValidator(t *testing.T, config oauth.Config) *oauth.Validator {
	v, err := oauth.New(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(v.Close)
	return v
}

func bearer(auth franz.Auth) string {
	_, message, _ := auth.AsMechanism().Authenticate(context.Background(), "")
	return string(message)
}

func TestOAuthBearer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		issuer, expiry := testissuer.New(t), time.Now().Add(time.Hour)
		options := Options{Tokens: newValidator(t, issuer.FileConfig())}
		token := issuer.Token("app", expiry)
		for name, c := range map[string]struct {
			prefix, message string
			want            string // the principal, or a part of the failure's message
			challenged      bool
		}{
			"valid":            {prefix: "", message: bearer(franz.Auth{Token: token}), want: "User:app", challenged: false},
			"with extensions":  {prefix: "sso-", message: bearer(franz.Auth{Zid: "app", Token: token, Extensions: map[string]string{"traceId": "1 2"}}), want: "User:sso-app", challenged: false},
			"other identity":   {prefix: "", message: bearer(franz.Auth{Zid: "admin", Token: token}), want: "authorization ID", challenged: false},
			"reserved subject": {prefix: "", message: bearer(franz.Auth{Token: issuer.Token("ANONYMOUS", expiry)}), want: "reserved", challenged: true},
			"malformed":        {prefix: "", message: token, want: "malformed", challenged: false},
			"expired":          {prefix: "", message: bearer(franz.Auth{Token: issuer.Token("app", time.Now().Add(-time.Second))}), want: "expired", challenged: true},
			"forged":           {prefix: "", message: bearer(franz.Auth{Token: token[:len(token)-12] + "AAAAAAAAAAAA"}), want: "signature", challenged: true},
		} {
			client, start := &script{messages: []string{c.message, "\x01"}}, time.Now()
			options.PrincipalPrefix = c.prefix
			id, _, err := New(cluster{}, rand.Reader).Authenticate(t.Context(), OAuthBearer, options, client)
			failure, failed := errors.AsType[*Failure](err)
			switch {
			case strings.HasPrefix(c.want, "User:"):
				if err != nil || string(id.Principal) != c.want || !id.Expiry.Equal(expiry) || id.Revoked(nil) {
					t.Errorf("%s: %+v, %v; want %s", name, id, err, c.want)
				}
			case !failed || !strings.Contains(failure.Message, c.want) || time.Since(start) != FailureDelay:
				t.Errorf("%s: error %v after %v, want a delayed failure with %q", name, err, time.Since(start), c.want)
			}
			if challenged := len(client.messages) == 0 && strings.Join(client.challenges, "") == invalidToken; challenged != c.challenged {
				t.Errorf("%s: challenges = %q", name, client.challenges)
			}
		}
	})
}

func TestTokenWithoutKeysIsNoFinalFailure(t *testing.T) {
	issuer := testissuer.New(t)
	down := issuer.Serve(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) })
	client := &script{messages: []string{bearer(franz.Auth{Token: issuer.Token("app", time.Now().Add(time.Hour))})}}
	_, _, err := New(cluster{}, rand.Reader).Authenticate(t.Context(), OAuthBearer, Options{Tokens: newValidator(t, down)}, client)
	if !errors.Is(err, ErrUnconfirmed) || len(client.challenges) > 0 {
		t.Errorf("error %v, challenges %q; want ErrUnconfirmed and none", err, client.challenges)
	}
}

// In a message, | stands for the separator 0x01. The result is AUTHORIZATION_ID:TOKEN, or empty for
// a message that is rejected.
func TestParseBearer(t *testing.T) {
	for message, want := range map[string]string{
		"n,,|auth=Bearer t||":                      ":t",
		"y,a=u=2C,|host=h|port=1|auth=bearer  t||": "u,:t",
		"n,,|auth=Bearer t|":                       "",
		"n,,|auth=Basic t||":                       "",
		"n,,|host=h||":                             "",
		"n,,|auth=Bearer t|auth=Bearer u||":        "",
		"n,,|auth=Bearer t|bad-key=1||":            "",
		"n,,|auth=Bearer t|key=\x00||":             "",
		"n,a=,|auth=Bearer t||":                    "",
		"p=tls-unique,a=u,|auth=Bearer t||":        "",
		"|":                                        "",
	} {
		got := ""
		if authorization, token, err := parseBearer([]byte(strings.ReplaceAll(message, "|", "\x01"))); err == nil {
			got = authorization + ":" + token.Reveal()
		}
		if got != want {
			t.Errorf("parseBearer(%q) = %q, want %q", message, got, want)
		}
	}
}

// A message is AUTHORIZATION_ID|USER|PASSWORD, where | stands for the separator NUL.
func TestParsePlain(t *testing.T) {
	for message, want := range map[string]error{
		"|u|p": nil, "u|u|p": nil, "admin|u|p": scram.ErrAuthorization,
		"": errMalformedPlain, "u|p": errMalformedPlain, "||p": errMalformedPlain, "|u|": errMalformedPlain, "|u|p|": errMalformedPlain,
	} {
		user, password, err := parsePlain([]byte(strings.ReplaceAll(message, "|", "\x00")))
		if err != want || err == nil && user+password.Reveal() != "up" {
			t.Errorf("parsePlain(%q) = %q, %v; want error %v", message, user, err, want)
		}
	}
}

// What a parser accepts must be in the message where the RFC has it.
func FuzzParsers(f *testing.F) {
	f.Add("u\x00u\x00p")
	f.Add("n,a=u,\x01auth=Bearer t\x01k=v\x01\x01")
	f.Fuzz(func(t *testing.T, message string) {
		if user, password, err := parsePlain([]byte(message)); err == nil && strings.TrimPrefix(message, user) != "\x00"+user+"\x00"+password.Reveal() {
			t.Errorf("PLAIN: user %q and password %q", user, password.Reveal())
		}
		if _, token, err := parseBearer([]byte(message)); err == nil && !strings.Contains(message, " "+token.Reveal()+"\x01") {
			t.Errorf("OAUTHBEARER: token %q", token.Reveal())
		}
	})
}

func TestCheckPasswordWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		check := func(a *Authenticator, want error, after time.Duration) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			start := time.Now()
			if err := a.CheckPassword(ctx, netip.Addr{}, "u", secret.New("p")); !errors.Is(err, want) || time.Since(start) != after {
				t.Errorf("error %v after %v, want %v after %v", err, time.Since(start), want, after)
			}
		}
		check(New(cluster{hung: true}, rand.Reader), ErrUnconfirmed, catchUpTimeout+2*time.Second)
		a := New(cluster{}, rand.Reader)
		check(a, ErrFailed, FailureDelay)
		for range cap(a.hashing.slots) {
			a.hashing.slots <- struct{}{}
		}
		check(a, context.DeadlineExceeded, time.Minute)
	})
}
