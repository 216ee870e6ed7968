package kafkatest

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/security/scram"
)

// Handshake sends SaslHandshake v1 and fails the test unless the mechanism is accepted.
func (c *Client) Handshake(mechanism string) {
	c.T.Helper()
	if code := Ask[*kmsg.SASLHandshakeResponse](c, &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: mechanism}).ErrorCode; code != 0 {
		c.T.Fatalf("SaslHandshake for %s: code = %d, want 0", mechanism, code)
	}
}

// Authenticate sends one SASL message with SaslAuthenticate v2.
func (c *Client) Authenticate(message []byte) *kmsg.SASLAuthenticateResponse {
	c.T.Helper()
	return Ask[*kmsg.SASLAuthenticateResponse](c, &kmsg.SASLAuthenticateRequest{Version: 2, SASLAuthBytes: message})
}

// LogIn runs a mechanism and returns the last response, which may have an error code.
func (c *Client) LogIn(m sasl.Mechanism) *kmsg.SASLAuthenticateResponse {
	c.T.Helper()
	c.Handshake(m.Name())
	session, message, err := m.Authenticate(context.Background(), "")
	for err == nil {
		resp := c.Authenticate(message)
		if resp.ErrorCode != 0 {
			return resp
		}
		var done bool
		if done, message, err = session.Challenge(resp.SASLAuthBytes); done && err == nil {
			return resp
		}
	}
	c.T.Fatalf("%s: %v", m.Name(), err)
	return nil
}

// SetPassword returns a request that gives a user a credential for each mechanism.
func SetPassword(user, password string, mechanisms ...scram.Mechanism) *kmsg.AlterUserSCRAMCredentialsRequest {
	req := kmsg.NewPtrAlterUserSCRAMCredentialsRequest()
	for _, m := range mechanisms {
		salt := []byte("salt of " + user)
		req.Upsertions = append(req.Upsertions, kmsg.AlterUserSCRAMCredentialsRequestUpsertion{
			Name: user, Mechanism: int8(m), Iterations: scram.IterationsMin, Salt: salt,
			SaltedPassword: m.SaltPassword(secret.New(password), salt, scram.IterationsMin),
		})
	}
	return req
}

// DeletePassword returns a request that deletes a user's credential for each mechanism.
func DeletePassword(user string, mechanisms ...scram.Mechanism) *kmsg.AlterUserSCRAMCredentialsRequest {
	req := kmsg.NewPtrAlterUserSCRAMCredentialsRequest()
	for _, m := range mechanisms {
		req.Deletions = append(req.Deletions, kmsg.AlterUserSCRAMCredentialsRequestDeletion{Name: user, Mechanism: int8(m)})
	}
	return req
}

// AlterUsers sends a request and fails the test if any of its users has an error.
func (c *Client) AlterUsers(req *kmsg.AlterUserSCRAMCredentialsRequest) {
	c.T.Helper()
	for _, r := range Ask[*kmsg.AlterUserSCRAMCredentialsResponse](c, req).Results {
		if r.ErrorCode != 0 {
			c.T.Fatalf("change user %s: code %d: %s", r.User, r.ErrorCode, *r.ErrorMessage)
		}
	}
}
