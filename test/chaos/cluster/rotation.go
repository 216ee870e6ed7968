package main

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

// rotationInterval is the time between changes of the files. A node reloads them within 10 s.
const rotationInterval = 11 * time.Second

// rotation is the state of the cluster secret. Only rotate changes it.
type rotation struct{ secret, next string }

func (c *chaosTest) newSecret(ctx context.Context) (string, error) {
	secret, err := c.Output(ctx, c.Command("secret", "new", "-")...)
	return string(secret), err
}

// writeSecrets replaces the nodes' secret file, and returns its path. The first secret signs.
func (s *security) writeSecrets(secrets ...string) string {
	return testcert.WriteFile(s.dir, "cluster.key", []byte(strings.Join(secrets, "")))
}

// rotate replaces the certificate in each round, and the cluster secret in every three, until ctx is
// done. It takes no notice of the faults.
func (c *chaosTest) rotate(ctx context.Context) {
	s := c.security
	for round := 0; ctx.Err() == nil; round++ {
		s.writeCertificate()
		switch {
		case c.cfg.nodes == 1:
		case round%3 == 0:
			var err error
			if s.next, err = c.newSecret(ctx); err != nil {
				if ctx.Err() == nil {
					c.Violate("%v", err)
				}
				return
			}
			s.writeSecrets(s.secret, s.next)
		case round%3 == 1:
			s.writeSecrets(s.next, s.secret)
		default:
			s.secret = s.next
			s.writeSecrets(s.secret)
		}
		delay.Sleep(ctx, rotationInterval)
	}
}

// writeCertificate replaces the nodes' certificate and key, and returns the path of their file. With
// two files, a node that starts could find half a pair.
func (s *security) writeCertificate() string {
	pair := s.ca.Server()
	return testcert.WriteFile(s.dir, "server.pem", append(pair.CertPEM, pair.KeyPEM...))
}

// onlySecret matches the log line of a node that trusts one cluster secret.
var onlySecret = regexp.MustCompile(`cluster secrets loaded.* trusts=\[(\w+)\]`)

// countReloads returns how often running nodes loaded a certificate, and how many cluster secrets
// they have replaced, according to their logs.
func (c *chaosTest) countReloads() (certificates, secrets int, err error) {
	trusted := map[string]bool{}
	for node := range c.nodes.Nodes() {
		log, err := os.ReadFile(c.brokers.Config(node).Data + ".log")
		if err != nil {
			return 0, 0, fmt.Errorf("read node log: %w", err)
		}
		certificates += strings.Count(string(log), "TLS certificate reloaded")
		for _, match := range onlySecret.FindAllSubmatch(log, -1) {
			trusted[string(match[1])] = true
		}
	}
	return certificates, max(len(trusted)-1, 0), nil
}
