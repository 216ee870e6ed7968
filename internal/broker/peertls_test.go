package broker_test

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// writeSecrets writes a cluster secret file with a secret for each hex digit.
func writeSecrets(t *testing.T, path, digits string) string {
	var content string
	for _, digit := range digits {
		content += strings.Repeat(string(digit), 64) + "\n"
	}
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// roll restarts one node after another with a changed configuration.
func (c *pipeCluster) roll(change func(*broker.Config)) {
	for node := 1; node <= 3; node++ {
		change(c.Config(node))
		c.Restart(node)
		pass(time.Second)
		c.wantConnected()
	}
}

func (c *pipeCluster) wantConnected() {
	c.t.Helper()
	for i, b := range c.Brokers() {
		if n := b.Node(); b.Ready() != nil || !n.Up(1) || !n.Up(2) || !n.Up(3) {
			c.t.Fatalf("node %d is not connected to all (%v):\n%s", i+1, b.Ready(), &c.logs[i])
		}
	}
}

// load produces numbered records until the returned function is called, which then checks that each
// was acknowledged and is stored once, in order.
func (c *pipeCluster) load() (check func()) {
	client, err := kgo.NewClient(kgo.SeedBrokers(c.Addr(1), c.Addr(2)), kgo.AllowAutoTopicCreation(),
		kgo.Dialer(func(ctx context.Context, _, address string) (net.Conn, error) { return c.dial(ctx, address) }),
		kgo.ConsumeTopics("t"), kgo.MetadataMinAge(50*time.Millisecond))
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(client.Close)
	var stop atomic.Bool
	var producing sync.WaitGroup
	sent := 0
	producing.Go(func() {
		for ; !stop.Load() && c.t.Context().Err() == nil; sent++ {
			client.Produce(c.t.Context(), &kgo.Record{Topic: "t", Value: []byte(strconv.Itoa(sent))}, func(_ *kgo.Record, err error) {
				if err != nil {
					c.t.Errorf("produce: %v", err)
				}
			})
			pass(100 * time.Millisecond)
		}
	})
	c.t.Cleanup(producing.Wait)
	return func() {
		stop.Store(true)
		producing.Wait()
		ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
		defer cancel()
		if err := client.Flush(ctx); err != nil {
			c.t.Fatal(err)
		}
		for read := 0; read < sent; {
			for _, r := range client.PollFetches(ctx).Records() {
				if string(r.Value) != strconv.Itoa(read) {
					c.t.Fatalf("record %d is %s", read, r.Value)
				}
				read++
			}
			if ctx.Err() != nil {
				c.t.Fatalf("read %d of %d records", read, sent)
			}
		}
	}
}

func TestMigrationToPeerTLSAndRotationUnderLoad(t *testing.T) {
	withPipeCluster(t, func(cfg *broker.Config) { cfg.Version1 = true }, func(c *pipeCluster) {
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
