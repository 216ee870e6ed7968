//go:build integration

package broker_test

import (
	"path/filepath"
	"testing"
)

// /readyz says why a peer is missing, at the cluster's bootstrap and at a later start.
func TestReadinessNamesTLSMismatch(t *testing.T) {
	t.Parallel()
	configs, dir := twoFounders(t), t.TempDir()
	right, wrong := writeSecrets(t, filepath.Join(dir, "right"), "a"), writeSecrets(t, filepath.Join(dir, "wrong"), "b")
	awaitReason := func(node int, reason string) {
		t.Helper()
		awaitText(t, func() string { return httpText(configs[node].HTTP, "/readyz") }, reason)
	}
	second := func(secretFile, firstSays, secondSays string) {
		t.Helper()
		configs[1].ClusterSecretFile = secretFile
		defer startInBackground(t, configs[1])()
		awaitReason(0, firstSays)
		awaitReason(1, secondSays)
	}
	configs[0].ClusterSecretFile = right
	startInBackground(t, configs[0])
	second(wrong, "): wrong cluster secret", "): wrong cluster secret")
	second(right, "200 OK", "200 OK")
	awaitText(t, func() string { return httpText(configs[0].HTTP, "/metrics") }, `signs="true"} 1`)
	second("", "(the peer closed the connection without responding to TLS", "(the peer requires TLS")
}
