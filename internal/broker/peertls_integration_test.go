//go:build integration

package broker_test

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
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

func TestMigrationToPeerTLSAndRotationUnderLoad(t *testing.T) {
	withPipeCluster(t, func(*broker.Config) {}, func(c *pipeCluster) {
		t := c.t
		check := c.load()
		c.roll(func(cfg *broker.Config) {
			cfg.ClusterSecretFile, cfg.PeerTLS = writeSecrets(t, filepath.Join(t.TempDir(), "key"), "a"), broker.PeerTLSOptional
		})
		c.roll(func(cfg *broker.Config) { cfg.PeerTLS = "" })
		downs := strings.Count(c.logs[0].String(), "peer is down")
		for _, round := range []string{"ab", "", "ba", "b"} { // an empty file changes nothing
			for node := 1; node <= 3; node++ {
				writeSecrets(t, c.Config(node).ClusterSecretFile, round)
			}
			pass(10 * time.Second)
			c.wantConnected()
		}
		check()
		log := c.logs[0].String()
		if strings.Count(log, "cluster secrets loaded") != 2+3 || strings.Count(log, "failed to reload") != 1 ||
			!strings.Contains(log, "cluster secret was removed") || strings.Count(log, "peer is down") != downs || strings.Contains(log, "aaaaaaaa") {
			t.Errorf("want two starts, three reloads, one failure and replaced connections; log:\n%s", log)
		}
	})
}

func TestRecoveryRejectsLostNodeThatRequiresTLS(t *testing.T) {
	key := writeSecrets(t, filepath.Join(t.TempDir(), "key"), "a")
	withPipeCluster(t, func(cfg *broker.Config) { cfg.ClusterSecretFile = key }, func(c *pipeCluster) {
		pass(time.Second)
		c.Stop(1)
		env := offline.Env{FS: c.Config(1).FS, Dial: c.dial}
		_, err := offline.RecoverMetadata(c.t.Context(), env, c.Config(1).Dir, []int32{2, 3}, func(offline.MetadataRecovery) error { return errors.New("planned") })
		if !errors.Is(err, metadata.ErrCannotRecover) || !strings.Contains(err.Error(), "requires TLS is running at "+c.Config(2).PeerListen) {
			c.t.Errorf("RecoverMetadata = %v, want that node 2 is running", err)
		}
	})
}

// The only founder of a cluster that has grown does not create a second one after it has lost its
// disk and the secret.
func TestEmptySoleFounderNoticesPeersWithOtherSecret(t *testing.T) {
	dir := t.TempDir()
	key := writeSecrets(t, filepath.Join(dir, "key"), "a")
	withPipeCluster(t, func(cfg *broker.Config) { cfg.ClusterSecretFile = key }, func(c *pipeCluster) {
		c.Stop(1)
		for _, file := range []string{"", writeSecrets(t, filepath.Join(dir, "new"), "b")} {
			cfg := *c.Config(1)
			cfg.OnFatal = func(err error) { c.t.Error(err) }
			cfg.FS, cfg.Founders, cfg.ClusterSecretFile = memfs.New(), cfg.Founders[:1], file
			b, err := broker.Start(c.t.Context(), cfg)
			if err == nil {
				b.Close()
			}
			if !errors.Is(err, bootstrap.ErrJoin) || !strings.Contains(err.Error(), "other TLS settings") {
				c.t.Errorf("secret file %q: Start = %v, want that another node dials", file, err)
			}
		}
	})
}
