package httpserver

import (
	"encoding/json"
	"net/http"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/audit"
	"github.com/oncemq/oncemq/internal/server/request"
)

// The routes of the console's login page. They are not part of the API.
const (
	sessionPath = "/console/session"
	signOnPath  = "/console/sso"
)

// loginBodyBytesMax limits the bodies of those routes.
const loginBodyBytesMax = 64 << 10

// serveLoginPage serves the requests by which the console logs in and out.
func (g *Gate) serveLoginPage(w http.ResponseWriter, r *http.Request, node *Node) *refusal {
	if no := g.checkConsole(r, node); no != nil {
		return no
	}

	g.extendDeadline(w)
	w.Header().Set("Cache-Control", "no-store")
	route := r.Method + " " + r.URL.Path

	switch {
	case route == "GET "+sessionPath:
		return g.describeSession(w, r, node)
	case g.Login == nil:
		return forbidden("this node takes no logins: start it with --http-auth")
	case !isConfidential(r):
		return needsTLS(r)
	case route == "POST "+sessionPath:
		return g.Login.createSession(w, r, node.Accounts)
	case route == "DELETE "+sessionPath:
		return g.Login.deleteSession(w, r, node.Accounts)
	case route == "POST "+signOnPath:
		return g.Login.beginSignOn(w, r, node.Accounts)
	}
	return &refusal{http.StatusMethodNotAllowed, "METHOD_NOT_ALLOWED", "method not allowed"}
}

// sessionDescription tells the console who its user is, and how one can log in.
type sessionDescription struct {
	// Principal is empty if a login is needed.
	Principal security.Principal   `json:"principal"`
	Groups    []security.Principal `json:"groups"`
	// LoggedIn means that there is a session to log out of.
	LoggedIn     bool `json:"logged_in"`
	Password     bool `json:"password"`
	SingleSignOn bool `json:"single_sign_on"`
}

func (g *Gate) describeSession(w http.ResponseWriter, r *http.Request, node *Node) *refusal {
	anonymous := g.checkAnonymousConsole(r)
	caller, no := g.caller(r, node, anonymous)
	if no == sessionOver {
		setCookie(w, r, node.Accounts, sessionCookie, "")
		if anonymous == nil {
			caller, no = admitAnonymous(r, nil)
		}
	}
	if no != nil && no.status != http.StatusUnauthorized {
		return no
	}

	d := sessionDescription{Groups: []security.Principal{}}
	if g.Login != nil {
		d.Password = !g.Login.NoPasswords
		d.SingleSignOn = g.Login.SignOn != nil
	}
	if no != nil && !d.Password && !d.SingleSignOn {
		return forbidden("the console has no way to log in: start the node with --http-auth")
	}
	if no == nil {
		d.Principal = caller.Principal
		d.Groups = slices.AppendSeq(d.Groups, caller.Groups.All())
		d.LoggedIn = caller.Principal != security.Anonymous && r.Header.Get("Authorization") == ""
	}
	writeJSON(w, d)
	return nil
}

// createSession logs in with a password, or with the code of a single sign-on.
func (l *Login) createSession(w http.ResponseWriter, r *http.Request, accounts Accounts) *refusal {
	var body struct{ User, Password, Code, State string }
	if no := readJSON(w, r, &body); no != nil {
		return no
	}
	if body.Code != "" {
		return l.finishSignOn(w, r, accounts, body.Code, body.State)
	}

	user, no := l.logIn(r, accounts, passwordLogin{name: body.User, password: secret.New(body.Password), action: "console password"})
	if no != nil {
		return no
	}
	return l.startSession(w, r, accounts, sessionUser{Principal: security.User(body.User), Account: accountOf(user)}, nil, time.Time{})
}

func (l *Login) deleteSession(w http.ResponseWriter, r *http.Request, accounts Accounts) *refusal {
	setCookie(w, r, accounts, sessionCookie, "")

	ctx, cancel := loginContext(r)
	defer cancel()
	ended, err := l.askHome(ctx, r, accounts, true)
	if err != nil {
		return unavailable("this browser is logged out, but the node that has the session did not respond; " +
			"a copy of the cookie may work until the session expires")
	}

	if principal := ended.User.Principal; principal != "" {
		accounts.Audit(request.NewHTTPSession(principal, clientOf(r)), audit.Event{Kind: audit.Login, Action: "console logout", Result: audit.OK})
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

func readJSON(w http.ResponseWriter, r *http.Request, body any) *refusal {
	// The decoder's error could quote a password.
	if json.NewDecoder(http.MaxBytesReader(w, r.Body, loginBodyBytesMax)).Decode(body) != nil {
		return invalid("the body must be a JSON object with strings, of at most 64 KiB")
	}
	return nil
}

func invalid(text string) *refusal { return &refusal{http.StatusBadRequest, "INVALID_REQUEST", text} }

func writeJSON(w http.ResponseWriter, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	_ = json.NewEncoder(w).Encode(body) // the client has gone
}
