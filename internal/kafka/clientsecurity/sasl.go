package clientsecurity

import (
	"cmp"
	"context"
	"errors"
	"slices"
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

// jaasToken is a word, a quoted string, or one of the characters "=" and ";".
type jaasToken struct {
	text   string
	symbol bool
}

var errJAASSyntax = errors.New(`must have the form MODULE required NAME="VALUE" ...; ` +
	`with a backslash at the end of each line but the last`)

// parseJAAS returns the options of the login module in a value of sasl.jaas.config. Its errors
// quote nothing, since a misplaced quote makes any part a password.
func parseJAAS(text string) (properties, error) {
	tokens, err := jaasTokens(text)
	if err != nil {
		return nil, err
	}
	if n := len(tokens); n > 0 && tokens[n-1] == (jaasToken{";", true}) {
		tokens = tokens[:n-1]
	}
	if len(tokens) < 2 || !slices.Contains([]string{"required", "requisite", "sufficient", "optional"}, strings.ToLower(tokens[1].text)) {
		return nil, errJAASSyntax
	}
	// Applications relocate Kafka's classes, so the package may be any.
	module := tokens[0].text[strings.LastIndexByte(tokens[0].text, '.')+1:]
	if !slices.Contains([]string{"PlainLoginModule", "ScramLoginModule", "OAuthBearerLoginModule"}, module) {
		return nil, errors.New("the login module must be PlainLoginModule, ScramLoginModule or OAuthBearerLoginModule")
	}
	options := make(properties)
	for option := range slices.Chunk(tokens[2:], 3) {
		if len(option) < 3 || option[0].symbol || option[1] != (jaasToken{"=", true}) || option[2].symbol {
			return nil, errJAASSyntax
		}
		options[option[0].text] = option[2].text
	}
	return options, nil
}

// jaasTokens splits text as Kafka does with Java's StreamTokenizer, and drops comments.
func jaasTokens(text string) (tokens []jaasToken, err error) {
	for text = strings.TrimSpace(text); text != ""; text = strings.TrimSpace(text) {
		var token jaasToken
		switch {
		case strings.HasPrefix(text, "//"):
			_, text, _ = strings.Cut(text, "\n")
			continue
		case strings.HasPrefix(text, "/*"):
			_, text, _ = strings.Cut(text[2:], "*/")
			continue
		case text[0] == '=' || text[0] == ';':
			token, text = jaasToken{text[:1], true}, text[1:]
		case text[0] == '"' || text[0] == '\'':
			if token.text, text, err = jaasString(text); err != nil {
				return nil, err
			}
		case strings.HasPrefix(text, "“"), strings.HasPrefix(text, "‘"):
			return nil, errors.New(`has typographic quotes: replace them with "`)
		default:
			end := strings.IndexAny(text+" ", " \t\r\n\f=;\"'")
			token.text, text = text[:end], text[end:]
		}
		tokens = append(tokens, token)
	}
	return tokens, nil
}

// jaasString decodes the quoted string at the start of text.
func jaasString(text string) (value, rest string, err error) {
	var out []byte
	for i := 1; i < len(text); i++ {
		c := text[i]
		if c == text[0] {
			return string(out), text[i+1:], nil
		}
		if c != '\\' || i+1 == len(text) {
			out = append(out, c)
			continue
		}
		i++
		if code, digits := octalEscape(text[i:]); digits > 0 {
			out, i = append(out, string(code)...), i+digits-1
		} else if at := strings.IndexByte("abfnrtv", text[i]); at >= 0 {
			out = append(out, "\a\b\f\n\r\t\v"[at])
		} else {
			out = append(out, text[i])
		}
	}
	return "", "", errors.New(`a quote is not closed; in a properties file, write \\" for a quote and \\\\ for a backslash in a value`)
}

// octalEscape decodes up to three octal digits with a value of at most 255.
func octalEscape(text string) (code rune, digits int) {
	for ; digits < min(3, len(text)) && text[digits] >= '0' && text[digits] <= '7' && code < 32; digits++ {
		code = code*8 + rune(text[digits]-'0')
	}
	return code, digits
}
