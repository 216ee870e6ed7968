package httpserver

import (
	"net/http"

	"github.com/oncemq/oncemq/internal/httpserver/api"
)

// refusal is the response to a request that is not admitted. Its text has no secret.
type refusal struct {
	status     int
	code, text string
}

var (
	needsLogin = unauthenticated("a valid user name and password, or a token, are required")
	starting   = unavailable("this node is starting; see /readyz")
	undecided  = unavailable("this node cannot check the login now; see /readyz")
)

func forbidden(text string) *refusal { return &refusal{http.StatusForbidden, "FORBIDDEN", text} }

func unauthenticated(text string) *refusal {
	return &refusal{http.StatusUnauthorized, "UNAUTHENTICATED", text}
}

func unavailable(text string) *refusal {
	return &refusal{http.StatusServiceUnavailable, "BROKER_NOT_AVAILABLE", text}
}

// write sends the refusal as one of the API's errors, or as plain text.
func (no *refusal) write(w http.ResponseWriter, r *http.Request, asJSON bool) {
	switch no.status {
	case http.StatusUnauthorized:
		// A browser would ask for the password itself, and keep it until it is closed. A program that
		// has yet to send its password would do so in the clear.
		isBrowser := r.Header.Get("Sec-Fetch-Dest") != "" || r.Referer() != ""
		if !isBrowser && isConfidential(r) {
			w.Header().Add("WWW-Authenticate", `Basic realm="oncemq", charset="UTF-8"`)
		}
		w.Header().Add("WWW-Authenticate", `Bearer realm="oncemq"`)
	case http.StatusServiceUnavailable:
		w.Header().Set("Retry-After", "1")
	}

	if asJSON {
		api.WriteError(w, no.status, no.code, no.text)
	} else {
		http.Error(w, no.text, no.status)
	}
}
