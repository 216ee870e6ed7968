package apachekafka

import (
	"crypto/tls"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

func (n node) keyStore() string   { return filepath.Join(n.dir, "keystore.pem") }
func (n node) trustStore() string { return filepath.Join(n.dir, "truststore.pem") }

// securityProperties returns the protocols of a node's listeners. The listener for clients is named
// PLAINTEXT also with TLS. The cipher is the one that Go chooses on a CPU with AES instructions.
func (c *Cluster) securityProperties(i int) []string {
	if c.cfg.CA == nil {
		return []string{"listener.security.protocol.map=PLAINTEXT:PLAINTEXT,REPLICATION:PLAINTEXT,CONTROLLER:PLAINTEXT"}
	}
	return []string{
		"listener.security.protocol.map=PLAINTEXT:SSL,REPLICATION:SSL,CONTROLLER:PLAINTEXT",
		"ssl.enabled.protocols=TLSv1.3", "ssl.cipher.suites=TLS_AES_128_GCM_SHA256",
		"ssl.keystore.type=PEM", "ssl.keystore.location=" + c.nodes[i].keyStore(),
		"ssl.truststore.type=PEM", "ssl.truststore.location=" + c.nodes[i].trustStore(),
	}
}

// writeStores writes the files that securityProperties names.
func (c *Cluster) writeStores(n node) error {
	if c.cfg.CA == nil {
		return nil
	}
	pair := c.cfg.CA.Server()
	return errors.Join(
		os.WriteFile(n.keyStore(), slices.Concat(pair.KeyPEM, pair.CertPEM), 0o600),
		os.WriteFile(n.trustStore(), c.cfg.CA.PEM, 0o600))
}

// dial connects to a listener for clients or brokers. With Config.CA it fails on a plaintext
// listener, so such a node never counts as ready.
func (c *Cluster) dial(addr string) (*rawclient.Client, error) {
	options := rawclient.Options{Timeout: pollTimeout}
	if c.cfg.CA == nil {
		return rawclient.Dial(addr, options)
	}

	conn, err := tls.DialWithDialer(&net.Dialer{Timeout: pollTimeout}, "tcp", addr, c.cfg.CA.ClientConfig())
	if err != nil {
		return nil, err
	}
	return rawclient.New(conn, options), nil
}
