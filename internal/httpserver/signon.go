package httpserver

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/oauth"
	"github.com/oncemq/oncemq/internal/server/sasl"
)

// A single sign-on keeps its flow in a cookie, so any node can finish what another has begun. The cookie
// needs no signature: a browser that changes it only fails its own login. The page names its own URL as
// the redirect URI, and the provider accepts only those that its operator has registered.

const (
	// signOnsMax limits the concurrent logins that wait for the provider.
	signOnsMax = 32
	// redirectURIBytesMax keeps a flow within the 4 KiB of a cookie.
	redirectURIBytesMax = 1024
	signOnAction        = "console single sign-on"
)

// Provider is an oauth.SignOn.
type Provider interface {
	Begin(ctx context.Context, flow oauth.Flow) (url string, err error)
	Finish(ctx context.Context, flow oauth.Flow, code string) (oauth.Grant, error)
	Renew(ctx context.Context, refreshToken secret.Value) (oauth.Grant, error)
}

var noSignOn = forbidden("this node has no single sign-on: start it with --oidc-client-id")

func (l *Login) beginSignOn(w http.ResponseWriter, r *http.Request, accounts Accounts) *refusal {
	if l.SignOn == nil {
		return noSignOn
	}

	var flow oauth.Flow
	if no := readJSON(w, r, &flow); no != nil {
		return no
	}
	if flow.RedirectURI == "" || len(flow.RedirectURI) > redirectURIBytesMax {
		return invalid("redirect_uri must be the console's URL, of at most 1,024 bytes")
	}
	for _, field := range []*string{&flow.State, &flow.Nonce, &flow.Verifier} {
		var err error
		if *field, err = l.randomText(); err != nil {
			return undecided
		}
	}

	var url string
	err := l.askProvider(r, func(ctx context.Context) (err error) {
		url, err = l.SignOn.Begin(ctx, flow)
		return err
	})
	if err != nil {
		return l.signOnFailed(r, accounts, "", err)
	}

	encoded, _ := json.Marshal(flow) // strings always encode
	setCookie(w, r, accounts, flowCookie, base64.RawURLEncoding.EncodeToString(encoded))
	writeJSON(w, map[string]string{"url": url})
	return nil
}

func (l *Login) finishSignOn(w http.ResponseWriter, r *http.Request, accounts Accounts, code, state string) *refusal {
	if l.SignOn == nil {
		return noSignOn
	}

	// Without the state, another site could log the browser in as a user of its choice.
	var flow oauth.Flow
	encoded, _ := base64.RawURLEncoding.DecodeString(readCookie(r, accounts, flowCookie)) // a part is no JSON
	if json.Unmarshal(encoded, &flow) != nil || state == "" || state != flow.State {
		return unauthenticated("this browser has not begun this login, or has begun another since; log in again")
	}
	setCookie(w, r, accounts, flowCookie, "")

	var grant oauth.Grant
	err := l.askProvider(r, func(ctx context.Context) (err error) {
		grant, err = l.SignOn.Finish(ctx, flow, code)
		return err
	})
	if err != nil {
		return l.signOnFailed(r, accounts, "", err)
	}

	// The account is read before AdmitToken looks for a local user, so that one that is created later
	// ends the session.
	ctx, cancel := loginContext(r)
	defer cancel()
	account := accountOf(accounts.User(l.Issuers[0].PrincipalPrefix + grant.Subject))
	id, err := accounts.AdmitToken(ctx, grant.Identity, l.Issuers[0])
	if err != nil {
		return l.signOnFailed(r, accounts, id.Principal, err)
	}

	l.report(r, accounts, id.Principal, signOnAction, nil)
	user := sessionUser{Principal: id.Principal, Groups: id.Groups, Account: account}
	return l.startSession(w, r, accounts, user, l.renewalOf(grant), id.Expiry)
}

// askProvider limits the number and the time of the requests that strangers can cause.
func (l *Login) askProvider(r *http.Request, ask func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(r.Context(), oauth.SignOnTimeout)
	defer cancel()

	release, err := l.signOns.Take(ctx, security.Network(clientOf(r)), 1)
	if err != nil {
		return fmt.Errorf("%w: too many logins are waiting for it", oauth.ErrUnavailable)
	}
	defer release()
	return ask(ctx)
}

// signOnFailed reports a failed login. Only the operator learns why the provider is unavailable, because
// the reason may describe the network.
func (l *Login) signOnFailed(r *http.Request, accounts Accounts, claimed security.Principal, err error) *refusal {
	l.report(r, accounts, claimed, signOnAction, err)

	switch {
	case errors.Is(err, oauth.ErrUnavailable):
		return unavailable("the identity provider is unavailable, and the node's log has the reason; local users can still log in")
	case errors.Is(err, sasl.ErrUnconfirmed):
		return undecided
	}
	return unauthenticated(err.Error())
}

// renewalOf returns the renewal of the session that a grant has started.
func (l *Login) renewalOf(grant oauth.Grant) renewal {
	subject, refreshToken := grant.Subject, grant.RefreshToken

	return func(ctx context.Context) (security.Groups, time.Time, error) {
		if refreshToken.IsEmpty() {
			return "", time.Time{}, errors.New("no refresh token")
		}

		ctx, cancel := context.WithTimeout(ctx, oauth.SignOnTimeout)
		defer cancel()
		next, err := l.SignOn.Renew(ctx, refreshToken)
		if err == nil && next.Subject != subject {
			err = errors.New("the subject has changed")
		}

		var groups security.Groups
		if err == nil {
			refreshToken = next.RefreshToken
			groups, err = security.NewGroups(l.Issuers[0].PrincipalPrefix, next.Groups)
		}
		if err != nil {
			if suppressed, ok := l.failures.Allow(l.Now()); ok {
				l.Log.Warn("failed to renew a console session", "subject", subject, "reason", err, "suppressed", suppressed)
			}
		}
		return groups, next.Expiry, err
	}
}
