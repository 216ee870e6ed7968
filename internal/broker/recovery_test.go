package broker_test

import (
	"context"
	"crypto/rand"
	"path/filepath"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	clientscram "github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/oncemq/oncemq/internal/backup"
	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/quota"
	"github.com/oncemq/oncemq/internal/security/scram"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// metadataSource is the backup.Source of a cluster without topics.
type metadataSource struct {
	backup.Source
	node *node.Node
}

func (s metadataSource) ReadMetadata(ctx context.Context, a adminapi.ReadMetadataArguments) (adminapi.Chunk, error) {
	return s.node.ReadMetadata(ctx, a)
}

// Users, the first admin, ACLs, their mode and quotas still apply to clients after a forced recovery
// of the metadata, and after the restore of a backup from then.
func TestSecuritySurvivesRecoveryAndRestore(t *testing.T) {
	key := writeSecrets(t, filepath.Join(t.TempDir(), "key"), "a")
	admin := clientscram.Auth{User: "admin", Pass: "admin's password"}.AsSha256Mechanism()
	app := clientscram.Auth{User: "app", Pass: "app's password"}.AsSha256Mechanism()
	withPipeCluster(t, func(cfg *broker.Config) {
		cfg.ClusterSecretFile, cfg.FirstAdmin = key, broker.FirstAdmin{Name: "admin", Password: secret.New("admin's password")}
		cfg.Listeners = []broker.ListenerConfig{{Name: broker.DefaultListener, SASL: []string{"SCRAM-SHA-256"}}}
	}, func(c *pipeCluster) {
		t, cfg := c.t, c.Config(1)
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		check := func(when string) {
			address := c.Broker(1).Addr()
			topics := c.ask(address, &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: new("own")}, {Topic: new("foreign")}}}, app).(*kmsg.MetadataResponse).Topics
			if len(topics) != 2 || topics[0].ErrorCode != kerr.UnknownTopicOrPartition.Code || topics[1].ErrorCode != kerr.TopicAuthorizationFailed.Code {
				t.Errorf("%s: topics = %+v, want only the second denied", when, topics)
			}
			quotas := c.ask(address, &kmsg.DescribeClientQuotasRequest{}, admin).(*kmsg.DescribeClientQuotasResponse)
			if len(quotas.Entries) != 1 || quotas.Entries[0].Values[0].Value != 1000 {
				t.Errorf("%s: quotas = %+v, want one of 1000", when, quotas)
			}
		}
		pass(time.Second)
		c.ask(cfg.Listen, kafkatest.SetPassword("app", "app's password", scram.SHA256), admin)
		must(c.Broker(1).Node().Execute(t.Context(), &metadata.CreateACLs{ACLs: []acl.ACL{
			{Resource: acl.Topic("own"), Pattern: acl.Literal, Principal: "User:app", Host: acl.Wildcard, Operation: acl.Write, Permission: acl.Allow},
		}}))
		must(c.Broker(1).Node().Execute(t.Context(), &metadata.AlterQuotas{Changes: []quota.Change{
			{Entity: quota.Entity{User: quota.Part{Name: "app"}}, Rates: map[string]float64{"producer_byte_rate": 1000}},
		}}))
		check("at first")

		c.StopAll()
		env := offline.Env{FS: cfg.FS, Dial: c.dial}
		_, err := offline.RecoverMetadata(t.Context(), env, cfg.Dir, []int32{2, 3}, func(offline.MetadataRecovery) error { return nil })
		must(err)
		cfg.FirstAdmin = broker.FirstAdmin{}
		c.Restart(1)
		check("after the recovery")

		disk := memfs.New()
		_, err = backup.Run(t.Context(), backup.Options{
			FS: disk, Dir: "/backup", Source: metadataSource{node: c.Broker(1).Node()}, Timeout: time.Minute,
			Progress: &backup.Progress{}, Now: time.Now, After: time.After,
		})
		must(err)
		c.Stop(1)
		cfg.FS, cfg.Founders, cfg.PeerListen = memfs.New(), nil, ""
		_, err = backup.Restore(t.Context(), backup.RestoreOptions{
			BackupFS: disk, Dir: "/backup", FS: cfg.FS, Data: cfg.Dir, Random: rand.Reader, Progress: &backup.Progress{},
		})
		must(err)
		c.Restart(1)
		check("after the restore")
	})
}
