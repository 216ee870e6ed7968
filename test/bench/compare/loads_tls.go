//go:build linux

package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

// tlsArgs returns the arguments with which nodes reject plaintext from clients and peers. Their
// files get a new directory in parent, because the nodes of another subject would reload theirs.
func tlsArgs(ctx context.Context, binary, parent string, ca *testcert.CA) ([]string, error) {
	dir, err := os.MkdirTemp(parent, "tls-")
	if err != nil {
		return nil, err
	}

	secret := filepath.Join(dir, "cluster.key")
	if out, err := exec.CommandContext(ctx, binary, "secret", "new", secret).CombinedOutput(); err != nil {
		return nil, fmt.Errorf("create cluster secret: %w: %s", err, out)
	}
	cert, key := ca.Server().Write(dir, "server")
	return []string{"--tls-cert", cert, "--tls-key", key, "--cluster-secret-file", secret, "--peer-tls=required"}, nil
}

// clientTLS returns the configuration of clients that trust ca, or nil if ca is nil.
//
// The clients accept only TLS 1.3 with AES-128-GCM, so that all subjects do the same work. Go has
// no setting for that cipher, and chooses it if the CPU has AES instructions. The connections
// between OnceMQ's nodes make the same choice.
func clientTLS(ca *testcert.CA) *tls.Config {
	if ca == nil {
		return nil
	}

	config := ca.ClientConfig()
	config.MinVersion = tls.VersionTLS13
	config.VerifyConnection = func(state tls.ConnectionState) error {
		if state.CipherSuite != tls.TLS_AES_128_GCM_SHA256 {
			return fmt.Errorf("cipher is %s, want TLS_AES_128_GCM_SHA256", tls.CipherSuiteName(state.CipherSuite))
		}
		return nil
	}
	return config
}
