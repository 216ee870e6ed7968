package httplimit

import (
	"crypto/sha256"
	"net/http"
	"strings"

	"github.com/oncemq/oncemq/internal/base/secret"
)

// Bearer returns the token in a request's Authorization header. It is empty if there is none.
func Bearer(r *http.Request) secret.Value {
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return secret.Value{}
	}
	return secret.New(strings.TrimSpace(token))
}

// HasToken reports whether a request bears a token. No request bears the empty one.
func HasToken(r *http.Request, token secret.Value) bool {
	// The time to compare two hashes reveals nothing about the token.
	return !token.IsEmpty() && sha256.Sum256([]byte(Bearer(r).Reveal())) == sha256.Sum256([]byte(token.Reveal()))
}
