package clientsecurity

import (
	"errors"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/base/textfile"
)

// Denied reports whether err is a broker's rejection for lack of an ACL.
func Denied(err error) bool {
	return errors.Is(err, kerr.TopicAuthorizationFailed) || errors.Is(err, kerr.GroupAuthorizationFailed) ||
		errors.Is(err, kerr.ClusterAuthorizationFailed)
}

// GrantAdvice names the `oncemq acl allow` command, with the given arguments, for the client's
// principal. Only the broker knows the principal of a token or a certificate.
func (c *Config) GrantAdvice(arguments ...string) string {
	principal := "User:NAME"
	switch own := c.layers(); {
	case own.User != "":
		principal = "User:" + own.User
	case own.SASL == nil && !own.HasCertificate():
		principal = "User:ANONYMOUS"
	}
	words := []string{textfile.ShellWord(principal)}
	for _, argument := range arguments {
		words = append(words, textfile.ShellWord(argument))
	}
	return "an administrator can grant access with `oncemq acl allow " + strings.Join(words, " ") + "`"
}

// HasCertificate reports whether connections offer a client certificate.
func (l Layers) HasCertificate() bool {
	return l.TLS != nil && (len(l.TLS.Certificates) > 0 || l.TLS.GetClientCertificate != nil)
}
