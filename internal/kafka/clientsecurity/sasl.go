package clientsecurity

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/oncemq/oncemq/internal/base/secret"
)

// The SASL mechanisms.
const (
	Plain       = "PLAIN"
	SCRAMSHA256 = "SCRAM-SHA-256"
	SCRAMSHA512 = "SCRAM-SHA-512"
	OAuthBearer = "OAUTHBEARER"
)

// PasswordLogin returns a mechanism that logs in with a password. Its error states the valid
// mechanisms.
func PasswordLogin(mechanism, user string, password secret.Value) (sasl.Mechanism, error) {
	scramAuth := func(context.Context) (scram.Auth, error) { return scram.Auth{User: user, Pass: password.Reveal()}, nil }
	switch strings.ToUpper(mechanism) {
	case Plain:
		return plain.Plain(func(context.Context) (plain.Auth, error) { return plain.Auth{User: user, Pass: password.Reveal()}, nil }), nil
	case SCRAMSHA256:
		return scram.Sha256(scramAuth), nil
	case SCRAMSHA512:
		return scram.Sha512(scramAuth), nil
	}
	return nil, errors.New("must be SCRAM-SHA-512, SCRAM-SHA-256 or PLAIN")
}

// parseSASL sets c.SASL and c.User.
func (c *Config) parseSASL(p properties) (err error) {
	key := cmp.Or(p.first("sasl.mechanism", "sasl.mechanisms"), "sasl.mechanism")
	if other := p["sasl.mechanisms"]; other != "" && !strings.EqualFold(other, p[key]) {
		return invalid("sasl.mechanisms", "differs from sasl.mechanism, which is Java's name for the same property")
	}
	mechanism := strings.ToUpper(p[key])
	if mechanism != Plain && mechanism != SCRAMSHA256 && mechanism != SCRAMSHA512 && mechanism != OAuthBearer {
		return invalid(key, "must be SCRAM-SHA-512, SCRAM-SHA-256, PLAIN or OAUTHBEARER")
	}
	var jaas properties
	if p[jaasKey] != "" {
		if jaas, err = parseJAAS(p[jaasKey]); err != nil {
			return invalid(jaasKey, "%v", err)
		}
	}
	if mechanism == OAuthBearer {
		return c.parseOAuth(p, jaas)
	}
	if strings.EqualFold(jaas["tokenauth"], "true") {
		return invalid(jaasKey, "delegation tokens are not supported")
	}
	password, err := p.password(jaas)
	c.User = cmp.Or(p["sasl.username"], jaas["username"])
	switch {
	case err != nil:
		return err
	case jaas != nil && p["sasl.username"] == "" && (c.User == "" || password.IsEmpty()):
		return invalid(jaasKey, `needs username="..." and password="..." for %s`, mechanism)
	case c.User == "":
		return invalid("sasl.username", "is required for %s, unless sasl.jaas.config is set", mechanism)
	case jaas["username"] != "" && jaas["username"] != c.User:
		return invalid("sasl.username", "differs from the username in sasl.jaas.config")
	case password.IsEmpty():
		return invalid("sasl.password", "is required for %s, unless %s is set", mechanism, passwordFileKey)
	}
	c.quotedPassword = quoted(p["sasl.password"])
	c.SASL, err = PasswordLogin(mechanism, c.User, password)
	return err
}

// password returns the password from any of its three places, which must agree.
func (p properties) password(jaas properties) (secret.Value, error) {
	inline := cmp.Or(p["sasl.password"], jaas["password"])
	switch {
	case jaas["password"] != "" && jaas["password"] != inline:
		return secret.Value{}, invalid("sasl.password", "differs from the password in sasl.jaas.config")
	case p[passwordFileKey] == "":
		return secret.New(inline), nil
	case inline != "":
		return secret.Value{}, invalid(passwordFileKey, "conflicts with the password in sasl.password or sasl.jaas.config")
	}
	password, err := readSecret(p[passwordFileKey])
	if err != nil {
		return password, invalid(passwordFileKey, "%v", err)
	}
	return password, nil
}
