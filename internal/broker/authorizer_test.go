package broker_test

import (
	"crypto/rand"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

func TestAuthorizerSettingSetsFirstMode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		env := node.Env{
			FS: memfs.New(), Clock: bubbleClock{}, Random: rand.Reader, Boot: [16]byte{1},
			Logger: slog.New(slog.DiscardHandler), Fatal: func(err error) { t.Error(err) },
		}
		open := func(superUsers string) (*broker.Core, error) {
			return broker.OpenCore(t.Context(), env, broker.CoreConfig{Node: node.Config{Dir: "/data", Host: "localhost", Port: 9092}, Settings: map[string]string{
				"disk.reserve.bytes": "4096", "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": superUsers,
			}})
		}
		if _, err := open(""); err == nil || !strings.Contains(err.Error(), "super.users") {
			t.Fatalf("without a super user: error = %v", err)
		}
		for _, want := range []acl.Mode{acl.Enforce, acl.Audit} {
			core, err := open("User:a; User:CN=b,O=c")
			if err != nil {
				t.Fatal(err)
			}
			if mode := core.Node.Topics().ACLMode(); mode != want {
				t.Errorf("mode = %s, want %s", mode, want)
			}
			for principal, super := range map[security.Principal]bool{"User:a": true, "User:CN=b,O=c": true, "User:c": false} {
				err := core.Server.AuthorizeCluster(t.Context(), &request.Session{Listener: &request.Listener{}, Principal: principal}, "test", request.SuperUsersOnly)
				if (err == nil) != (super || want == acl.Audit) {
					t.Errorf("%s in mode %s: error = %v", principal, want, err)
				}
			}
			if err := core.Node.Execute(t.Context(), &metadata.SetACLMode{Mode: acl.Audit}); err != nil {
				t.Error(err)
			}
			if err := core.Close(); err != nil {
				t.Error(err)
			}
		}
	})
}
