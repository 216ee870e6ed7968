package httpserver

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/oauth"
	"github.com/oncemq/oncemq/internal/server/request"
)

const (
	// lookupsMax limits the concurrent calls to the homes of sessions. One node gets at most half of
	// them, which leaves most of its call slots to the metadata.
	lookupsMax = 16
	// renewalPoll is the time between the lookups of a session that is being renewed.
	renewalPoll = 50 * time.Millisecond
)

var (
	sessionOver   = unauthenticated("the session has ended; log in again")
	homeIsSilent  = unauthenticated("the node that has the session does not respond; log in again")
	providerIsOff = unauthenticated("the session cannot be renewed, because the identity provider is unavailable")
)

// cookieName has the cluster's ID, because browsers share cookies among the ports of a host. The
// prefix __Host- keeps other hosts of the domain from setting the cookie.
func cookieName(r *http.Request, accounts Accounts, kind string) string {
	name := "oncemq-" + kind + "-" + accounts.ClusterID()
	if r.TLS != nil {
		return "__Host-" + name
	}
	return name
}

func readCookie(r *http.Request, accounts Accounts, kind string) string {
	cookie, err := r.Cookie(cookieName(r, accounts, kind))
	if err != nil {
		return ""
	}
	return cookie.Value
}

// setCookie sets a cookie until the browser is closed, or removes it if value is empty.
func setCookie(w http.ResponseWriter, r *http.Request, accounts Accounts, kind, value string) {
	cookie := &http.Cookie{
		Name: cookieName(r, accounts, kind), Value: value, Path: "/", HttpOnly: true, SameSite: http.SameSiteStrictMode,
		// A proxy on the node's machine may serve the browser over TLS.
		Secure: r.TLS != nil || strings.HasPrefix(r.Header.Get("Origin"), "https://"),
	}
	if value == "" {
		cookie.MaxAge = -1
	}
	http.SetCookie(w, cookie)
}

// The kinds of cookie. That of a session is HOME.RANDOM.
const (
	sessionCookie = "session"
	flowCookie    = "sign-on"
)

// sessionOf returns the value of a request's session cookie, or "".
func sessionOf(r *http.Request, accounts Accounts) string {
	return readCookie(r, accounts, sessionCookie)
}

// randomText returns 256 random bits as 64 hex digits.
func (l *Login) randomText() (string, error) {
	var random [32]byte
	_, err := io.ReadFull(l.Random, random[:])
	return hex.EncodeToString(random[:]), err
}

// startSession gives the browser the cookie of a new session, in place of any that it has. renew may
// be nil.
func (l *Login) startSession(w http.ResponseWriter, r *http.Request, accounts Accounts, user sessionUser, renew renewal, renewAt time.Time) *refusal {
	random, err := l.randomText()
	if err != nil {
		return undecided
	}

	// A later logout would leave a copy of the replaced cookie valid. A silent home must not prevent a login.
	_, _ = l.askHome(r.Context(), r, accounts, true)

	cookie := fmt.Sprintf("%d.%s", accounts.NodeID(), random)
	l.sessions.add(sha256.Sum256([]byte(cookie)), user, renew, renewAt)
	setCookie(w, r, accounts, sessionCookie, cookie)
	w.WriteHeader(http.StatusNoContent)
	return nil
}

// sessionCaller returns the user of a request's session.
func (l *Login) sessionCaller(r *http.Request, accounts Accounts) (*request.Session, *refusal) {
	ctx, cancel := context.WithTimeout(r.Context(), oauth.SignOnTimeout+loginTimeout)
	defer cancel()

	status, err := l.askHome(ctx, r, accounts, false)
	for err == nil && status.State == sessionRenewing {
		if !delay.Sleep(ctx, renewalPoll) {
			return nil, providerIsOff
		}
		status, err = l.askHome(ctx, r, accounts, false)
	}
	switch {
	case err != nil:
		return nil, homeIsSilent
	case status.State == sessionSuspended:
		return nil, providerIsOff
	case status.State != sessionValid:
		return nil, sessionOver
	}

	// The home's metadata may have been ahead of this node's at the login.
	name := strings.TrimPrefix(string(status.User.Principal), security.UserPrefix)
	user := accounts.User(name)
	if accountOf(user) != status.User.Account {
		if accounts.Refresh(ctx) != nil {
			return nil, unauthenticated("this node cannot confirm that the session is still valid; log in again")
		}
		user = accounts.User(name)
	}
	if accountOf(user) != status.User.Account {
		return nil, sessionOver
	}

	caller := request.NewHTTPSession(status.User.Principal, clientOf(r))
	caller.Groups = status.User.Groups
	if user != nil {
		caller.Login = user.ID
	}
	return caller, nil
}

// sessionCall is the request of peercall.ConsoleSession, whose response is a sessionStatus.
type sessionCall struct {
	Key sessionKey `json:"key"`
	End bool       `json:"end"`
}

// askHome looks a request's session up, or ends it.
func (l *Login) askHome(ctx context.Context, r *http.Request, accounts Accounts, end bool) (status sessionStatus, err error) {
	cookie := sessionOf(r, accounts)
	call := sessionCall{Key: sha256.Sum256([]byte(cookie)), End: end}

	digits, _, _ := strings.Cut(cookie, ".")
	home, err := strconv.ParseInt(digits, 10, 32)
	if err != nil || home <= 0 || int32(home) == accounts.NodeID() {
		return l.serveCall(ctx, call)
	}

	ctx, cancel := context.WithTimeout(ctx, peercall.Timeout)
	defer cancel()
	release, err := l.lookups.Take(ctx, int32(home), 1)
	if err != nil {
		return status, err
	}
	defer release()
	return peercall.Ask[sessionStatus](ctx, accounts, int32(home), peercall.ConsoleSession, call)
}

// ServeSessions serves peercall.ConsoleSession.
func (l *Login) ServeSessions(ctx context.Context, request []byte) ([]byte, error) {
	return peercall.Answer(ctx, request, l.serveCall)
}

func (l *Login) serveCall(_ context.Context, call sessionCall) (sessionStatus, error) {
	if call.End {
		return l.sessions.remove(call.Key), nil
	}
	return l.sessions.lookUp(call.Key), nil
}
