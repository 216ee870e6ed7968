package main

import (
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/oncemq/oncemq/test/conformance/go/dialogue"
)

// securityOptions returns the options for dialogue.Security.
var securityOptions = sync.OnceValues(func() (opts []kgo.Opt, err error) {
	s, err := dialogue.LoadSecurity()
	if s.TLS != nil {
		opts = append(opts, kgo.DialTLSConfig(s.TLS))
	}
	for _, mechanism := range []sasl.Mechanism{
		scram.Auth{User: s.User, Pass: s.Password}.AsSha256Mechanism(),
		scram.Auth{User: s.User, Pass: s.Password}.AsSha512Mechanism(),
		plain.Auth{User: s.User, Pass: s.Password}.AsMechanism(),
		oauth.Auth{Token: s.Token}.AsMechanism(),
	} {
		if mechanism.Name() == s.Mechanism {
			opts = append(opts, kgo.SASL(mechanism))
		}
	}
	return opts, err
})
