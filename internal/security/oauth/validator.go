// Package oauth validates the JSON Web Tokens (JWT) of OAUTHBEARER logins against their issuer's
// JSON Web Key Set (JWKS). Its SignOn logs people in at the same issuer with OpenID Connect.
//
// One goroutine fetches the key set, and a token with a known key never waits for it. A failed
// fetch leaves the previous keys in use.
package oauth

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"
	"unicode"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/oncemq/oncemq/internal/security/certfile"
)

const (
	// TokenBytesMax limits a token.
	TokenBytesMax = 32 << 10
	// SubjectBytesMax limits a token's subject. It is the limit of OpenID Connect.
	SubjectBytesMax = 255
	// clockSkew is how far the issuer's clock may be ahead. It does not extend a token's life,
	// because the session would have expired when it starts.
	clockSkew = 30 * time.Second
)

// algorithms excludes "none" and HMAC, with which anyone who has the key set could sign.
var algorithms = []jose.SignatureAlgorithm{
	jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512,
	jose.ES256, jose.ES384, jose.ES512, jose.EdDSA,
}

// The errors of Validate. They contain nothing of the token or the configuration, so clients may
// see them. Only ErrNoKeys is retriable.
var (
	ErrTooLarge    = errors.New("token is larger than 32 KiB")
	ErrMalformed   = errors.New("token is not a well-formed JWT")
	ErrAlgorithm   = errors.New("token must be signed with RSA, ECDSA or Ed25519")
	ErrNoKeys      = errors.New("the broker could not fetch the token issuer's current keys yet")
	ErrUnknownKey  = errors.New("token's key ID is not in the issuer's key set")
	ErrSignature   = errors.New("token signature is invalid")
	ErrIssuer      = errors.New("token is from another issuer")
	ErrAudience    = errors.New("token is for another audience, or has none")
	ErrNoExpiry    = errors.New("token has no expiry time")
	ErrExpired     = errors.New("token has expired")
	ErrNotYetValid = errors.New("token is not valid yet")
	ErrSubject     = errors.New("token's subject is missing, longer than 255 bytes or not printable text")
	ErrGroups      = errors.New("token's groups are neither a string nor a list of strings")
	// ErrGroupsLeftOut is for what OpenID Connect calls a distributed claim.
	ErrGroupsLeftOut = errors.New("the issuer has left the groups out of the token, usually because they are too many")
)

// Config says which tokens are valid.
type Config struct {
	// JWKS is an https URL or the path of a file.
	JWKS string
	// CAFile holds the certificates that verify the URL's server. Empty means the system's.
	CAFile     string
	CAPassword certfile.Password
	// Issuer must equal a token's "iss", and Audience must be in its "aud".
	Issuer, Audience string
	// AllowUnverifiedAudience permits an empty Audience, which accepts any "aud" or none. As in
	// Kafka, an Audience that is set is still verified.
	AllowUnverifiedAudience bool
	// SubjectClaim names the claim that identifies the client. Default "sub".
	SubjectClaim string
	// GroupsClaim, if set, names the claim that lists the client's groups.
	GroupsClaim string
	// Logger gets a line when the keys change, are skipped or cannot be fetched. Nil discards them.
	Logger *slog.Logger
	// Now is the wall clock. Nil means the system's.
	Now func() time.Time
}

// Identity is what a valid token proves.
type Identity struct {
	Subject string
	Groups  []string
	Expiry  time.Time
}

// Validator validates tokens. It is safe for concurrent use.
type Validator struct {
	config Config
	keys   *keyCache
}

// New returns a Validator that refreshes its keys until ctx ends or Close is called. It fails for
// an invalid Config or an unusable file. It does not wait for a URL, so that the issuer's outage
// does not keep a broker from starting.
func New(ctx context.Context, cfg Config) (*Validator, error) {
	v, err := unstarted(ctx, cfg)
	if err == nil {
		v.keys.start(ctx)
	}
	return v, err
}

// Check returns the error of New. It reads the files, and contacts no server.
func (cfg Config) Check() error {
	_, err := unstarted(context.Background(), cfg)
	return err
}

// unstarted is New without the refreshes.
func unstarted(ctx context.Context, cfg Config) (*Validator, error) {
	switch {
	case cfg.JWKS == "":
		return nil, errors.New("the JWKS URL or file is required")
	case cfg.Issuer == "":
		return nil, errors.New("the token issuer is required")
	case cfg.Audience == "" && !cfg.AllowUnverifiedAudience:
		return nil, errors.New("the token audience is required")
	}
	cfg = cfg.withDefaults()
	src, err := newSource(cfg)
	if err != nil {
		return nil, err
	}
	keys := newKeyCache(src, cfg.Logger, cfg.Now)
	if src.local {
		if err := keys.load(ctx); err != nil {
			return nil, fmt.Errorf("read JWKS file %s: %w", src.name, err)
		}
	}
	return &Validator{config: cfg, keys: keys}, nil
}

func (cfg Config) withDefaults() Config {
	if cfg.SubjectClaim == "" {
		cfg.SubjectClaim = "sub"
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.Now == nil {
		cfg.Now = time.Now //nolint:forbidigo // the default of the injected clock
	}
	return cfg
}

// IsIssuerOf reports whether a token claims to come from the Validator's issuer. It verifies nothing.
func (v *Validator) IsIssuerOf(token string) bool {
	var claims jwt.Claims
	parsed, err := jwt.ParseSigned(token, algorithms)
	return err == nil && parsed.UnsafeClaimsWithoutVerification(&claims) == nil && claims.Issuer == v.config.Issuer
}

// Close stops the refreshes. The keys stay in use.
func (v *Validator) Close() { v.keys.close() }

// Validate returns the identity of a valid token, or one of this package's errors. If the token's
// key is unknown, it may wait for a fetch of the key set, for at most 5 s or until ctx ends.
func (v *Validator) Validate(ctx context.Context, token string) (Identity, error) {
	if len(token) > TokenBytesMax {
		return Identity{}, ErrTooLarge
	}
	parsed, err := jwt.ParseSigned(token, algorithms)
	if _, unexpected := errors.AsType[*jose.ErrUnexpectedSignatureAlgorithm](err); unexpected {
		return Identity{}, ErrAlgorithm
	}
	if err != nil {
		return Identity{}, ErrMalformed
	}
	header := parsed.Headers[0]
	keys, err := v.keys.find(ctx, header.KeyID, v.signedBy(parsed))
	if err != nil {
		return Identity{}, err
	}
	for _, key := range keys {
		if (key.Algorithm == "" || key.Algorithm == header.Algorithm) && parsed.Claims(key.Key) == nil {
			return v.checkClaims(parsed)
		}
	}
	return Identity{}, ErrSignature
}

// signedBy returns the latest time at which a token was signed. Its "iat" claim is not verified, and
// only decides whether a rejection is final.
func (v *Validator) signedBy(token *jwt.JSONWebToken) time.Time {
	now := v.config.Now()
	var claims jwt.Claims
	if token.UnsafeClaimsWithoutVerification(&claims) == nil && claims.IssuedAt != nil {
		if issued := claims.IssuedAt.Time().Add(time.Second); issued.Before(now) { // the claim is rounded down
			return issued
		}
	}
	return now
}

// checkClaims checks the claims of a token whose signature is verified.
func (v *Validator) checkClaims(token *jwt.JSONWebToken) (Identity, error) {
	var claims jwt.Claims
	var all map[string]any
	if token.UnsafeClaimsWithoutVerification(&claims, &all) != nil {
		return Identity{}, ErrMalformed
	}
	switch now := v.config.Now(); {
	case claims.Issuer != v.config.Issuer:
		return Identity{}, ErrIssuer
	case v.config.Audience != "" && !claims.Audience.Contains(v.config.Audience):
		return Identity{}, ErrAudience
	case claims.Expiry == nil:
		return Identity{}, ErrNoExpiry
	case !now.Before(claims.Expiry.Time()):
		return Identity{}, ErrExpired
	case claims.NotBefore != nil && now.Add(clockSkew).Before(claims.NotBefore.Time()):
		return Identity{}, ErrNotYetValid
	}
	return v.config.identity(all, claims.Expiry.Time())
}

// identity returns the client that the claims of a valid token describe.
func (cfg Config) identity(claims map[string]any, expiry time.Time) (Identity, error) {
	subject, _ := claims[cfg.SubjectClaim].(string)
	if !validSubject(subject) {
		return Identity{}, ErrSubject
	}

	id := Identity{Subject: subject, Expiry: expiry}
	claim := claims[cfg.GroupsClaim]
	if elsewhere, _ := claims["_claim_names"].(map[string]any); elsewhere[cfg.GroupsClaim] != nil {
		return Identity{}, ErrGroupsLeftOut // an ACL may deny something to one of them
	}
	if cfg.GroupsClaim == "" || claim == nil {
		return id, nil
	}

	// Some providers write a list with one group as a string.
	groups, isList := claim.([]any)
	if !isList {
		groups = []any{claim}
	}
	for _, group := range groups {
		name, ok := group.(string)
		if !ok {
			return Identity{}, ErrGroups
		}
		id.Groups = append(id.Groups, name)
	}
	return id, nil
}

// validSubject also rejects the replacement character, to which JSON decoding maps all invalid
// text: different subjects must not become one principal.
func validSubject(subject string) bool {
	return subject != "" && len(subject) <= SubjectBytesMax &&
		!strings.ContainsFunc(subject, func(r rune) bool { return unicode.IsControl(r) || r == unicode.ReplacementChar })
}
