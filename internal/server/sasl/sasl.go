// Package sasl authenticates clients with SCRAM, PLAIN and OAUTHBEARER. It decides who a client is;
// the caller frames the messages, and logs and audits the result.
//
// Clients take a failed login as final, so a node catches up with the metadata before it looks up a
// user, and reports ErrFailed only against metadata that it has confirmed. It does so for every
// name: a client cannot tell an unknown user from a wrong password by messages or timing.
package sasl

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/oauth"
	"github.com/oncemq/oncemq/internal/security/scram"
)

// The names of the supported mechanisms.
const (
	Plain       = "PLAIN"
	ScramSHA256 = "SCRAM-SHA-256"
	ScramSHA512 = "SCRAM-SHA-512"
	OAuthBearer = "OAUTHBEARER"
)

var mechanisms = []string{ScramSHA256, ScramSHA512, Plain, OAuthBearer}

// CheckMechanisms returns an error if a name is unsupported or repeated.
func CheckMechanisms(names []string) error {
	for i, name := range names {
		if !slices.Contains(mechanisms, name) {
			return fmt.Errorf("unsupported SASL mechanism %q: must be one of %s", name, strings.Join(mechanisms, ", "))
		}
		if slices.Contains(names[:i], name) {
			return fmt.Errorf("SASL mechanism %s is given twice", name)
		}
	}
	return nil
}

// FailureDelay is the least time from a client's message to the report of its failure. It slows
// down guessing, and hides how long the check took.
const FailureDelay = 100 * time.Millisecond

var (
	// ErrFailed means that the client's credentials or messages are wrong.
	ErrFailed = errors.New("authentication failed")
	// ErrUnconfirmed means that the node cannot decide now. The client should try again.
	ErrUnconfirmed = errors.New("cannot confirm the credentials")
)

// Failure is the ErrFailed of one login. It contains no secret.
type Failure struct {
	// Reason is for the operator only: it tells whether a user exists.
	Reason error
	// Message is for the client.
	Message string
}

func (f *Failure) Error() string { return f.Reason.Error() }
func (f *Failure) Unwrap() error { return ErrFailed }

// Identity is who a client is, or claimed to be in a login that failed.
type Identity struct {
	// Principal is empty if a failed login named no valid one.
	Principal security.Principal
	// Groups come from a token.
	Groups security.Groups
	// Expiry is the end of a token's validity. It is zero for a password.
	Expiry time.Time

	user *metadata.User // nil for a token or certificate
	// external means a token or certificate that may not have the name of a local user.
	external bool
}

// UserIdentity returns the identity of a client that has logged in elsewhere as the user with the
// given ID. It reports false if the ID is zero, which stands for no login.
func UserIdentity(p security.Principal, user metadata.ID) (Identity, bool) {
	if user == (metadata.ID{}) {
		return Identity{Principal: p}, false
	}
	name := strings.TrimPrefix(string(p), security.UserPrefix)
	return Identity{Principal: p, user: &metadata.User{Name: name, ID: user}}, true
}

// Revoked reports whether the client logged in as a user that has been deleted since, or with a
// token or certificate whose name now belongs to a local user.
func (id *Identity) Revoked(users *metadata.Users) bool {
	if id.external {
		return users.ByName(strings.TrimPrefix(string(id.Principal), security.UserPrefix)) != nil
	}
	if id.user == nil {
		return false
	}
	current := users.ByName(id.user.Name)
	return current == nil || current.ID != id.user.ID
}

// Cluster is the node's copy of the metadata; see request.Topics.
type Cluster interface {
	Topics() *metadata.View
	Refresh(ctx context.Context) error
}

// Conversation carries the messages of one login.
type Conversation interface {
	// Receive returns the client's next message.
	Receive() ([]byte, error)
	// Send responds to the last message, and expects another.
	Send(challenge []byte) error
}

// Authenticator checks the logins of one node. It is safe for concurrent use.
type Authenticator struct {
	cluster Cluster
	random  io.Reader
	hashing *hashing // one slot for every second core, so that logins leave time for clients
}

// New returns an Authenticator. random must be cryptographically secure and safe for concurrent use.
func New(cluster Cluster, random io.Reader) *Authenticator {
	return &Authenticator{cluster: cluster, random: random, hashing: newHashing(max(runtime.GOMAXPROCS(0)/2, 1))}
}

// Options is what a login needs of its listener and connection.
type Options struct {
	// Address is the client's, and Renewal means a re-authentication.
	Address netip.Addr
	Renewal bool
	// Tokens is required for OAUTHBEARER.
	Tokens *oauth.Validator
	// PrincipalPrefix is put before the subject and the groups of a token.
	PrincipalPrefix string
	// LocalUsers are the local users whose names a token may have.
	LocalUsers []string
}

// Authenticate runs a supported mechanism up to the server's last message, which it returns. Its
// error is a *Failure after FailureDelay, ErrUnconfirmed, or an error of ctx or c. With an error,
// the identity is only a claim.
func (a *Authenticator) Authenticate(ctx context.Context, mechanism string, o Options, c Conversation) (Identity, []byte, error) {
	l := a.newLogin(ctx, sourceOf(o.Address, o.Renewal))
	defer l.delay.Stop()
	l.conversation = c
	var last []byte
	var err error
	switch mechanism {
	case ScramSHA256:
		last, err = l.scram(scram.SHA256)
	case ScramSHA512:
		last, err = l.scram(scram.SHA512)
	case Plain:
		err = l.plain()
	case OAuthBearer:
		err = l.oauthBearer(o)
	default:
		err = fmt.Errorf("unsupported SASL mechanism %q", mechanism)
	}
	return l.identity, last, err
}

// login is one attempt to authenticate.
type login struct {
	*Authenticator
	ctx          context.Context
	source       source
	conversation Conversation
	delay        *time.Timer // fires FailureDelay after the client's last message
	identity     Identity
	confirmed    bool // identity.user was looked up in confirmed metadata
}

func (a *Authenticator) newLogin(ctx context.Context, from source) *login {
	return &login{Authenticator: a, ctx: ctx, source: from, delay: time.NewTimer(FailureDelay)}
}

func (l *login) receive() ([]byte, error) {
	message, err := l.conversation.Receive()
	l.delay.Reset(FailureDelay)
	return message, err
}

// fail returns a *Failure once the delay is over.
func (l *login) fail(reason error, message string) error {
	l.awaitDelay()
	return &Failure{Reason: reason, Message: message}
}

func (l *login) awaitDelay() {
	select {
	case <-l.delay.C:
	case <-l.ctx.Done():
	}
}

// malformed is fail for a reason that the client may see.
func (l *login) malformed(reason error) error {
	l.awaitDelay()
	return rejected(reason)
}
